//! Commits each batch and its cursor in one transaction.

use sojourn_client::WatchCursor;
use tokio_postgres::types::ToSql;

use super::changes::Changes;
use super::columns::{self, Column, column, timestamp};
use super::connection::Connection;
use crate::error::ForwardError;
use crate::runtime;
use crate::sink::Batch;

/// Keeps statements far from their timeout. It exceeds a batch's size, so that expiry keeps up with creation.
const ROWS_PER_UPDATE_MAX: i64 = 10_000;

/// If the cursor was deleted, numbering continues after the existing rows, so that scans can end them.
const CREATE_CURSOR: &str = "
    INSERT INTO sojourn.cursors (namespace, sequence)
    SELECT $1::text, (SELECT coalesce(max(sequence), 0) FROM sojourn.sessions WHERE namespace = $1 AND ended_at IS NULL)
    WHERE NOT EXISTS (SELECT FROM sojourn.cursors WHERE namespace = $1)";
const READ_SEQUENCE: &str = "SELECT sequence FROM sojourn.cursors WHERE namespace = $1";
const READ_CURSOR: &str = "SELECT cursor FROM sojourn.cursors WHERE namespace = $1";
const ADVANCE_CURSOR: &str = "
    UPDATE sojourn.cursors SET sequence = $3, cursor = $4, updated_at = now()
    WHERE namespace = $1 AND sequence = $2";
const STORE_ERASURES: &str = "
    INSERT INTO sojourn.erasures (namespace, principal_hash, erased_at)
    SELECT $1::text, * FROM unnest($2::bytea[], $3::timestamptz[])
    ON CONFLICT (principal_hash) DO UPDATE SET erased_at = excluded.erased_at
    WHERE erasures.erased_at < excluded.erased_at";
const STORE_GAPS: &str = "
    INSERT INTO sojourn.gaps (namespace, partition, missed_changes, missed_expiries)
    SELECT $1::text, * FROM unnest($2::bigint[], $3::boolean[], $4::boolean[])";
const START_SCANS: &str = "
    INSERT INTO sojourn.scans (namespace, partition, sequence)
    SELECT $1::text, * FROM unnest($2::bigint[], $3::bigint[])
    ON CONFLICT (namespace, partition) DO UPDATE SET sequence = excluded.sequence, started_at = now(), finished_at = NULL";
const FINISH_SCANS: &str =
    "UPDATE sojourn.scans SET finished_at = now() WHERE namespace = $1 AND partition = ANY ($2)";

pub(super) struct Writer {
    connection: Connection,
    namespace: String,
    include_values: bool,
    /// The number of the last committed entry.
    sequence: i64,
}

impl Writer {
    /// Also returns the cursor to resume from. The connection must hold the namespace's lock.
    pub(super) async fn resume(
        connection: Connection,
        namespace: String,
        include_values: bool,
    ) -> Result<(Self, Option<WatchCursor>), ForwardError> {
        connection.execute(CREATE_CURSOR, &[&namespace]).await?;
        let sequence = connection.value(READ_SEQUENCE, &[&namespace]).await?;
        let stored: Option<Vec<u8>> = connection.value(READ_CURSOR, &[&namespace]).await?;
        let cursor = stored.as_deref().map(WatchCursor::from_bytes).transpose().map_err(|error| {
            ForwardError::Destination(format!(
                "{error}; delete its row in sojourn.cursors to scan all sessions again"
            ))
        })?;
        Ok((Self { connection, namespace, include_values, sequence }, cursor))
    }

    /// After an error, the transaction may be open, and the writer must be dropped.
    pub(super) async fn commit(&mut self, batch: &Batch) -> Result<(), ForwardError> {
        let changes = Changes::new(&batch.entries, self.sequence, runtime::now_unix_ms());
        self.connection.run("BEGIN").await?;
        self.advance_cursor(&batch.cursor, changes.sequence).await?;
        // Erasures come first, so that the data they cover does not even reach the write-ahead log.
        self.store_erasures(&changes).await?;
        self.store_sessions(&changes).await?;
        self.store_gaps(&changes).await?;
        self.store_scans(&changes).await?;
        self.connection
            .execute(include_str!("sql/end_expired.sql"), &[&self.namespace, &ROWS_PER_UPDATE_MAX])
            .await?;
        self.connection.run("COMMIT").await?;
        self.sequence = changes.sequence;
        Ok(())
    }

    async fn advance_cursor(&self, cursor: &WatchCursor, sequence: i64) -> Result<(), ForwardError> {
        let cursor = cursor.to_bytes();
        let updated = self
            .connection
            .execute(ADVANCE_CURSOR, &[&self.namespace, &self.sequence, &sequence, &&cursor[..]])
            .await?;
        if updated == 0 {
            return Err(ForwardError::Destination(
                "the row in sojourn.cursors was changed or deleted".into(),
            ));
        }
        Ok(())
    }

    async fn store_erasures(&self, changes: &Changes<'_>) -> Result<(), ForwardError> {
        if changes.erasures.is_empty() {
            return Ok(());
        }
        let hashes: Vec<&[u8]> = changes.erasures.keys().copied().collect();
        let times = column(changes.erasures.values().copied(), timestamp);
        self.execute(STORE_ERASURES, &[Box::new(&hashes), times]).await?;
        self.update_in_chunks(include_str!("sql/erase.sql"), &hashes).await
    }

    async fn store_sessions(&self, changes: &Changes<'_>) -> Result<(), ForwardError> {
        let states = changes.states();
        if !states.is_empty() {
            let columns = columns::of_states(&self.namespace, &states, self.include_values);
            self.execute(include_str!("sql/store_states.sql"), &columns).await?;
        }
        let endings = changes.endings();
        if !endings.is_empty() {
            let columns = columns::of_endings(&self.namespace, &endings);
            self.execute(include_str!("sql/store_endings.sql"), &columns).await?;
        }
        let current = changes.current_generations();
        if !current.is_empty() {
            self.execute(include_str!("sql/end_replaced.sql"), &columns::of_current_generations(&current))
                .await?;
        }
        Ok(())
    }

    async fn store_gaps(&self, changes: &Changes<'_>) -> Result<(), ForwardError> {
        let gaps = &changes.gaps;
        if gaps.is_empty() {
            return Ok(());
        }
        let columns = [
            column(gaps, |gap| gap.partition),
            column(gaps, |gap| gap.changes),
            column(gaps, |gap| gap.expiries),
        ];
        self.execute(STORE_GAPS, &columns).await
    }

    async fn store_scans(&self, changes: &Changes<'_>) -> Result<(), ForwardError> {
        let started = &changes.started_scans;
        if !started.is_empty() {
            let columns = [column(started.keys(), i64::clone), column(started.values(), i64::clone)];
            self.execute(START_SCANS, &columns).await?;
        }
        let finished = &changes.finished_scans;
        if finished.is_empty() {
            return Ok(());
        }
        for partition in finished {
            self.update_in_chunks(include_str!("sql/end_missing.sql"), partition).await?;
        }
        self.execute(FINISH_SCANS, &[column(finished, i64::clone)]).await
    }

    /// Runs a statement whose parameters are the namespace and the columns.
    async fn execute(&self, statement: &str, columns: &[Column<'_>]) -> Result<(), ForwardError> {
        let mut parameters: Vec<&(dyn ToSql + Sync)> = vec![&self.namespace];
        for column in columns {
            parameters.push(column.as_ref());
        }
        self.connection.execute(statement, &parameters).await.map(drop)
    }

    /// Repeats a statement until it changes no row. Its parameters are the namespace, `filter` and a row limit.
    async fn update_in_chunks(
        &self,
        statement: &str,
        filter: &(dyn ToSql + Sync),
    ) -> Result<(), ForwardError> {
        while self.connection.execute(statement, &[&self.namespace, filter, &ROWS_PER_UPDATE_MAX]).await? > 0
        {
        }
        Ok(())
    }
}
