//! Reads Kong's Postgres database page by page, in one snapshot transaction. Rows written by Kong 2.8 or later are
//! converted to the Admin API's form of the entity.
//!
//! Kong does not rewrite old rows during an upgrade, but normalizes them when it reads them. This module does the same.

mod address;
mod connection;
mod row;
mod tables;
mod tls;

pub(super) use address::PostgresAddress;

use super::{
    kong_api::KongApi,
    plugin_config,
    source::{ImportSource, Listing, Page, Visit},
};
use crate::error::CommandError;
use connection::Connection;
use row::RowReader;
use serde_json::Value;
use std::{cell::RefCell, collections::HashMap, time::Duration};
use tables::{Table, Tables};
use troop_schema::{Entity, MEMBERSHIPS, Record, Registry};
use uuid::Uuid;

/// The number of rows per query, the same as for an import from an Admin API. With certificates of 10 KB each, a page
/// is 5 MB.
const PAGE_SIZE: usize = 500;

/// The prefix of JSON string values that Kong Enterprise has encrypted with its keyring.
const ENCRYPTED: &str = "\"$ke$1$-";

pub(super) struct KongDatabase<'a> {
    connection: Connection,
    tables: Tables,
    /// The Admin API of the destination node, from which plugin schemas are fetched.
    new: &'a KongApi,
    /// A cache of plugin schemas by name. The value is `None` for a plugin that the node does not have.
    schemas: RefCell<HashMap<String, Option<Value>>>,
}

impl<'a> KongDatabase<'a> {
    /// Connects, and checks that the tables can be imported.
    pub(super) fn open(
        address: &PostgresAddress,
        timeout: Duration,
        new: &'a KongApi,
    ) -> Result<Self, CommandError> {
        let connection = Connection::open(address, timeout)?;
        let tables = Tables::read(&connection, address.schema.as_deref())?;
        Ok(KongDatabase {
            connection,
            tables,
            new,
            schemas: RefCell::default(),
        })
    }

    /// Builds the SQL query for the next page of a table, which starts after the row with the id `after`.
    fn query(&self, entity: &Entity, table: &Table, after: Option<&str>) -> String {
        let has = |column: &str| table.columns.contains(column);
        let seconds = |column: &str| match entity.name() {
            // Kong: only the timestamps of targets have fractional seconds.
            "targets" => format!("round(extract(epoch FROM t.{column})::numeric, 3)"),
            _ => format!("floor(extract(epoch FROM t.{column}))::bigint"),
        };
        let mut times: Vec<String> = ["created_at", "updated_at"]
            .into_iter()
            .filter(|column| has(column))
            .map(|column| format!("'{column}', {}", seconds(column)))
            .collect();
        let mut conditions = Vec::new();
        if has("ttl") {
            times.push("'ttl', ceil(extract(epoch FROM t.ttl - clock_timestamp()))::bigint".to_owned());
            // Expired rows are skipped, because Kong deletes them only some minutes after they expire.
            conditions.push("(t.ttl IS NULL OR t.ttl > clock_timestamp())".to_owned());
        }
        if has("ws_id") {
            conditions.push(match &self.tables.workspace {
                Some(id) => format!("(t.ws_id IS NULL OR t.ws_id = '{id}')"),
                None => "t.ws_id IS NULL".to_owned(),
            });
        }
        if entity.name() == "targets" && self.tables.is_before_3() {
            // Older versions of Kong added a row for each change of a target. The newest one counts.
            conditions.push(format!(
                "NOT EXISTS (SELECT 1 FROM {} newer WHERE newer.upstream_id = t.upstream_id \
                 AND newer.target = t.target AND (newer.created_at, newer.id) > (t.created_at, t.id))",
                self.tables.quoted(&table.name)
            ));
        }
        let key = match entity.name() {
            // Kong: the table of consumer group memberships has no id column.
            MEMBERSHIPS => "(t.consumer_group_id::text || t.consumer_id::text)",
            _ => "t.id",
        };
        conditions.extend(after.map(|id| format!("{key} > '{id}'")));
        if conditions.is_empty() {
            conditions.push("true".to_owned());
        }
        format!(
            "SELECT {key}::text, (to_jsonb(t) || jsonb_build_object({}))::text FROM {} t WHERE {} ORDER BY {key} LIMIT {PAGE_SIZE}",
            times.join(", "),
            self.tables.quoted(&table.name),
            conditions.join(" AND "),
        )
    }

    fn add(&self, reader: &RowReader<'_>, text: &str, page: &mut Page) -> Result<(), CommandError> {
        let row: Record = serde_json::from_str(text).map_err(|error| {
            self.connection
                .error(format!("a row is not a JSON object ({error})"))
        })?;
        let mut record = reader.record(row);
        let reason = if text.contains(ENCRYPTED) {
            Some("Kong Enterprise encrypted it; import it from Kong's Admin API".to_owned())
        } else if reader.entity.name() == "plugins" {
            self.complete_plugin(&mut record)?.err()
        } else {
            None
        };
        match reason {
            Some(reason) => page.unusable.push((record, reason)),
            None => page.records.push(record),
        }
        Ok(())
    }

    /// Normalizes the `config` of a plugin row. The inner error says why the configuration cannot be imported.
    fn complete_plugin(&self, record: &mut Record) -> Result<Result<(), String>, CommandError> {
        let name = record
            .get("name")
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned();
        let known = self.schemas.borrow().get(&name).cloned();
        let schema = match known {
            Some(schema) => schema,
            None => {
                let schema = self.new.plugin_schema(&name)?;
                self.schemas.borrow_mut().insert(name.clone(), schema.clone());
                schema
            }
        };
        let (Some(schema), Some(config)) = (schema, record.get_mut("config")) else {
            // Leave the row unchanged. The node will refuse the plugin and report the reason.
            return Ok(Ok(()));
        };
        Ok(plugin_config::complete(&name, config, &schema))
    }
}

impl ImportSource for KongDatabase<'_> {
    fn name(&self) -> String {
        self.connection.database.clone()
    }

    fn version(&self) -> Result<String, CommandError> {
        Ok(self.tables.version().to_owned())
    }

    fn each_page(
        &self,
        registry: &Registry,
        entity: &Entity,
        visit: &mut Visit<'_>,
    ) -> Result<Listing, CommandError> {
        let Some(table) = self.tables.of_entity(entity.name()) else {
            // Kong creates the tables of a plugin when it loads the plugin for the first time.
            return Ok(Listing::Missing);
        };
        let reader = RowReader::new(registry, entity, self.tables.is_before_3());
        let mut after: Option<String> = None;
        loop {
            let rows = self
                .connection
                .rows(&self.query(entity, table, after.as_deref()))?;
            let mut page = Page::default();
            for row in &rows {
                self.add(&reader, row[1].as_deref().unwrap_or_default(), &mut page)?;
            }
            visit(page)?;
            if rows.len() < PAGE_SIZE {
                return Ok(Listing::Complete);
            }
            after = rows
                .into_iter()
                .next_back()
                .and_then(|mut row| row.swap_remove(0));
        }
    }

    /// All pages come from one snapshot of the database, so none can have skipped a row.
    fn check_is_deleted(&self, _: &Entity, _: Uuid) -> Result<(), CommandError> {
        Ok(())
    }

    fn unsupported(&self, registry: &Registry) -> Result<Vec<(String, usize)>, CommandError> {
        let mut found = Vec::new();
        for (table, condition) in self.tables.unsupported(registry) {
            let query = format!(
                "SELECT count(*) FROM {} WHERE {condition}",
                self.tables.quoted(table)
            );
            let count = self.connection.text(&query)?;
            match count.and_then(|count| count.parse().ok()) {
                None | Some(0) => {}
                Some(count) => found.push((table.to_owned(), count)),
            }
        }
        Ok(found)
    }
}
