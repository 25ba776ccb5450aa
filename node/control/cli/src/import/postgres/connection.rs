//! A blocking Postgres connection that runs all queries in one read-only snapshot transaction.

use super::{address::PostgresAddress, tls::Tls};
use crate::error::CommandError;
use std::time::Duration;
use tokio::{
    runtime::{Builder, Runtime},
    time::timeout,
};
use tokio_postgres::{Client, SimpleQueryMessage, error::SqlState};

/// SQL that disables the server's timeouts, so that it does not abort the transaction while the import waits for the
/// cluster.
const NO_TIMEOUTS: &str = "SELECT set_config(name, '0', false) FROM pg_settings WHERE name IN \
     ('statement_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout')";
/// SQL that starts a read-only transaction in which all queries see the same snapshot.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";

pub(super) type Row = Vec<Option<String>>;

pub(super) struct Connection {
    /// The database URL without credentials, for use in messages.
    pub(super) database: String,
    runtime: Runtime,
    client: Client,
    timeout: Duration,
}

impl Connection {
    pub(super) fn open(address: &PostgresAddress, limit: Duration) -> Result<Self, CommandError> {
        let database = address.name();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let tls = Tls::new(address.roots.clone(), address.remedies);
        let connecting = async { timeout(limit, address.config.connect(tls)).await };
        let (client, connection) = match runtime.block_on(connecting) {
            Ok(Ok(connected)) => connected,
            Ok(Err(error)) => return Err(error_of(&database, &error)),
            Err(_) => return Err(too_slow(database, limit)),
        };
        // The result is ignored, because a connection error also makes the queries fail.
        runtime.spawn(async move { drop(connection.await) });
        let connection = Connection {
            database,
            runtime,
            client,
            timeout: limit,
        };
        connection.rows(NO_TIMEOUTS)?;
        connection.rows(BEGIN)?;
        Ok(connection)
    }

    /// Runs a query and returns all rows, with every value as text.
    pub(super) fn rows(&self, query: &str) -> Result<Vec<Row>, CommandError> {
        let asking = async { timeout(self.timeout, self.client.simple_query(query)).await };
        let messages = match self.runtime.block_on(asking) {
            Ok(Ok(messages)) => messages,
            Ok(Err(error)) => return Err(error_of(&self.database, &error)),
            Err(_) => return Err(too_slow(self.database.clone(), self.timeout)),
        };
        let rows = messages.into_iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(
                (0..row.len())
                    .map(|column| row.get(column).map(str::to_owned))
                    .collect(),
            ),
            _ => None,
        });
        Ok(rows.collect())
    }

    /// Runs a query and returns the first value of the first row.
    pub(super) fn text(&self, query: &str) -> Result<Option<String>, CommandError> {
        let first = self.rows(query)?.into_iter().next();
        Ok(first.and_then(|row| row.into_iter().next().flatten()))
    }

    pub(super) fn error(&self, reason: String) -> CommandError {
        CommandError::Database {
            database: self.database.clone(),
            reason,
        }
    }
}

fn too_slow(database: String, limit: Duration) -> CommandError {
    CommandError::NoDatabase {
        database,
        reason: format!("no response within {limit:?}"),
    }
}

fn error_of(database: &str, error: &tokio_postgres::Error) -> CommandError {
    let database = database.to_owned();
    let Some(refusal) = error.as_db_error() else {
        let reason = troop_stdx::with_causes(error);
        return CommandError::NoDatabase { database, reason };
    };
    let reason = refusal.message().to_owned();
    let is_temporary = [
        SqlState::CANNOT_CONNECT_NOW,
        SqlState::TOO_MANY_CONNECTIONS,
        SqlState::ADMIN_SHUTDOWN,
        SqlState::CRASH_SHUTDOWN,
    ]
    .contains(refusal.code());
    if is_temporary {
        CommandError::NoDatabase { database, reason }
    } else {
        CommandError::Database { database, reason }
    }
}
