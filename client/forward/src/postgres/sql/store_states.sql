-- Replaces the rows of live sessions. A login from before its user's erasure is stored without personal data.
INSERT INTO sojourn.sessions AS stored (
    namespace, key, generation, partition, created_at, login_at, last_seen_at, expires_at, absolute_deadline,
    sequence, check_at, erased, principal, principal_exact, principal_hash, content, content_exact
)
SELECT $1::text, key, generation, partition, created_at, login_at, last_seen_at, expires_at, absolute_deadline,
       sequence, expires_at, erased IS NOT NULL,
       CASE WHEN erased IS NULL THEN principal END,
       CASE WHEN erased IS NULL THEN principal_exact END,
       CASE WHEN erased IS NULL THEN principal_hash END,
       CASE WHEN erased IS NULL THEN content::jsonb END,
       CASE WHEN erased IS NULL THEN content_exact END
FROM unnest(
    $2::text[], $3::text[], $4::bigint[], $5::text[], $6::bytea[], $7::bytea[], $8::timestamptz[], $9::timestamptz[],
    $10::timestamptz[], $11::timestamptz[], $12::timestamptz[], $13::bigint[], $14::text[], $15::text[]
) AS state (
    key, generation, partition, principal, principal_exact, principal_hash, created_at, login_at,
    last_seen_at, expires_at, absolute_deadline, sequence, content, content_exact
)
LEFT JOIN LATERAL (
    SELECT true AS erased FROM sojourn.erasures
    WHERE principal_hash = state.principal_hash AND erased_at > coalesce(state.login_at, state.created_at)
    LIMIT 1
) AS erasure ON true
ON CONFLICT (key, namespace, generation) DO UPDATE SET
    partition = excluded.partition,
    principal = excluded.principal,
    principal_exact = excluded.principal_exact,
    principal_hash = excluded.principal_hash,
    created_at = excluded.created_at,
    login_at = excluded.login_at,
    last_seen_at = excluded.last_seen_at,
    expires_at = excluded.expires_at,
    absolute_deadline = excluded.absolute_deadline,
    ended_at = NULL,
    end_reason = NULL,
    revoked = false,
    erased = excluded.erased,
    content = excluded.content,
    content_exact = excluded.content_exact,
    sequence = excluded.sequence,
    check_at = least(stored.check_at, excluded.check_at)
