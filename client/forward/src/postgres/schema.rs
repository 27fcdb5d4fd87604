//! Creates the tables at the first start, and checks that existing ones are usable.

use super::connection::Connection;
use crate::error::ForwardError;

/// The version that `sql/schema.sql` creates.
const VERSION: i32 = 1;

const TABLES_EXIST: &str =
    "SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'sojourn' AND tablename = 'schema_version')";
const MISSING_PRIVILEGES: &str = "
    SELECT string_agg(privilege || ' on sojourn.' || name, ', ')
    FROM unnest(ARRAY['sessions', 'cursors', 'scans', 'erasures', 'gaps']) AS name,
         unnest(CASE name WHEN 'gaps' THEN ARRAY['INSERT'] ELSE ARRAY['SELECT', 'INSERT', 'UPDATE'] END) AS privilege
    WHERE NOT has_table_privilege('sojourn.' || name, privilege)";

pub(super) async fn ensure(connection: &Connection) -> Result<(), ForwardError> {
    // The forwarders of several namespaces may start concurrently.
    connection.run("BEGIN; SELECT pg_advisory_xact_lock(hashtextextended('sojourn schema', 0))").await?;
    if !connection.value::<bool>(TABLES_EXIST, &[]).await? {
        let created = create(connection).await;
        created.map_err(|error| ForwardError::Destination(format!("cannot create the tables: {error}")))?;
    }
    connection.run("COMMIT").await?;

    let version: i32 =
        connection.value("SELECT coalesce(max(version), 0) FROM sojourn.schema_version", &[]).await?;
    if version != VERSION {
        return Err(ForwardError::Destination(format!(
            "the PostgreSQL schema has version {version}, but this release supports only version {VERSION}"
        )));
    }
    // Without this check, a missing privilege might show only at the first gap or erasure.
    match connection.value::<Option<String>>(MISSING_PRIVILEGES, &[]).await? {
        Some(missing) => Err(ForwardError::Destination(format!("the PostgreSQL user lacks {missing}"))),
        None => Ok(()),
    }
}

async fn create(connection: &Connection) -> Result<(), ForwardError> {
    // `IF NOT EXISTS` would need the CREATE privilege on the database even if the schema exists.
    if connection.value("SELECT to_regnamespace('sojourn') IS NULL", &[]).await? {
        connection.run("CREATE SCHEMA sojourn").await?;
    }
    connection.run(include_str!("sql/schema.sql")).await
}
