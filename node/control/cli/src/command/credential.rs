//! `troop credential add | list | set | remove`, for every entity type whose schema requires a consumer. Secrets are
//! never passed as command-line arguments. The only secret that is ever printed is one that `add` has just generated.

mod secret;

use std::io::Write;

use rand::distr::{Alphanumeric, SampleString};
use serde_json::{Value, json};
use troop_schema::{Entity, Field, MEMBERSHIPS, Registry};
use troop_stdx::escaped;

use super::change::{Changer, Committed};
use super::fields::Fields;
use super::last_use::{self, LAST_USED};
use super::schemas;
use crate::args::{CredentialArgs, CredentialCommand, CredentialValues, Output, Tables, Target};
use crate::batch::Batch;
use crate::columns::{Column, print, render};
use crate::edit::Edit;
use crate::error::CommandError;
use crate::records::{Stored, id_of};

const COLUMNS: [Column; 4] = [("KIND", "kind"), ("NAME", "name"), ("ID", "id"), LAST_USED];

/// The length of a generated secret. It matches the length of the secrets that a node generates.
const SECRET_LENGTH: usize = 32;

pub(super) fn run(
    command: CredentialCommand,
    tables: Tables<'_>,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let registry = schemas::built_in();
    match command {
        CredentialCommand::Add { credential, values } => {
            let changer = Changer::new(&credential.change, &credential.target, tables, output, errors);
            Collection::of(&registry, &credential)?.add(values, changer)
        }
        CredentialCommand::Set {
            credential,
            name,
            values,
        } => {
            let changer = Changer::new(&credential.change, &credential.target, tables, output, errors);
            Collection::of(&registry, &credential)?.set(&name, values, changer)
        }
        CredentialCommand::Remove { mut credential, name } => {
            credential.target = credential.target.urgent();
            let collection = Collection::of(&registry, &credential)?;
            Changer::new(&credential.change, &credential.target, tables, output, errors)
                .run(|changer| collection.remove(&name, changer))
        }
        CredentialCommand::List {
            consumer,
            kind,
            target,
        } => {
            let kinds = match kind {
                Some(kind) => vec![Kind::named(&registry, &kind)?],
                None => Kind::all(&registry),
            };
            list(&kinds, &consumer, &target, output, errors)
        }
    }
}

fn list(
    kinds: &[Kind<'_>],
    consumer: &str,
    target: &Target,
    output: &mut dyn Write,
    errors: &mut dyn Write,
) -> Result<(), CommandError> {
    let consumer = target.existing("consumer", consumer)?;
    let (mut documents, mut rows) = (Vec::new(), Vec::new());
    for kind in kinds {
        let mut credentials = target.all(&kind.path(&consumer))?;
        credentials.sort_by_key(|credential| credential["created_at"].as_u64());
        for credential in credentials {
            rows.push(
                json!({"kind": kind.name(), "name": kind.name_of(&credential), "id": credential["id"]}),
            );
            documents.push(kind.without_secret(credential));
        }
    }
    last_use::add(target, &mut documents, &mut rows, errors)?;
    print(
        target.output,
        &json!({"data": documents}),
        |_| render(&COLUMNS, &rows),
        output,
    )
}

/// The credentials of one kind, such as key-auth, that belong to one consumer.
struct Collection<'a> {
    kind: Kind<'a>,
    fields: Fields<'a>,
    consumer: Value,
    path: String,
    args: &'a CredentialArgs,
}

impl<'a> Collection<'a> {
    fn of(registry: &'a Registry, args: &'a CredentialArgs) -> Result<Self, CommandError> {
        let kind = Kind::named(registry, &args.kind)?;
        let consumer = args.target.existing("consumer", &args.consumer)?;
        Ok(Collection {
            kind,
            fields: Fields::of(kind.0.name(), registry, &args.target)?,
            path: kind.path(&consumer),
            consumer,
            args,
        })
    }

    fn add(&self, values: CredentialValues, mut changer: Changer<'_>) -> Result<(), CommandError> {
        let kind = self.kind;
        let is_given = |field: &str| values.fields.iter().any(|edit| edit.field() == field);
        let missing_secret = kind.secret().filter(|field| !is_given(field));
        let reads_secret = values.read_secret || missing_secret.is_some_and(|field| kind.requires(field));
        let mut edits = self.edits(&values.fields, reads_secret, changer.errors)?;
        for field in ["username", "name"] {
            if kind.requires(field) && !is_given(field) {
                edits.extend(
                    self.consumer["username"]
                        .as_str()
                        .map(|name| Edit::set(field, name)),
                );
            }
        }
        // The secret is generated here, because the node's response may have only its hash or asterisks. A credential
        // with a public key does not use its secret.
        let generated = missing_secret
            .filter(|_| !reads_secret && !is_given("rsa_public_key"))
            .map(|field| (field, Alphanumeric.sample_string(&mut rand::rng(), SECRET_LENGTH)));
        if let Some((field, secret)) = &generated {
            edits.push(Edit::set(field, secret.as_str()));
            changer.reserve_output_for_secret();
        }
        let mut batch = Batch::default();
        self.fields.create(&self.path, &edits, &mut batch)?;
        let Some((committed, mut created)) = self.commit(batch, &mut changer)? else {
            return Ok(());
        };
        let sentence = self.sentence("created", &created);
        let Some((field, secret)) = generated else {
            return changer.finish(&committed, created, sentence + "\n");
        };
        if self.args.target.output == Output::Text {
            writeln!(changer.errors, "troop: {sentence}, with a generated {field}")?;
        }
        created[field] = json!(secret);
        changer.finish(&committed, created, secret + "\n")
    }

    fn set(&self, name: &str, values: CredentialValues, changer: Changer<'_>) -> Result<(), CommandError> {
        // Check first that the credential exists, so that the user is not asked for a password in vain.
        self.existing(name)?;
        let reads_secret = values.read_secret || values.fields.is_empty();
        let edits = self.edits(&values.fields, reads_secret, changer.errors)?;
        changer.run(|changer| {
            let (stored, mut batch) = (self.stored(name)?, Batch::default());
            let is_hashed = stored.record.get("hash_secret").cloned();
            let secret = self
                .kind
                .secret()
                .map(|field| (field, stored.record[field].clone()));
            let position = self.fields.update(stored, &edits, &mut batch)?;
            // The update leaves out a secret that equals the stored one, but hashing it needs it.
            if let (Some(Value::Object(body)), Some((field, same))) =
                (&mut batch.operations[position].body, secret)
                && reads_secret
                && body.contains_key("hash_secret")
            {
                body.entry(field).or_insert(same);
            }
            // Kong: a new OAuth 2.0 secret must be sent together with the field that says whether to hash it.
            if let (Some(Value::Object(body)), Some(is_hashed)) =
                (&mut batch.operations[position].body, is_hashed)
                && self.kind.secret().is_some_and(|field| body.contains_key(field))
            {
                body.entry("hash_secret").or_insert(is_hashed);
            }
            let Some((committed, changed)) = self.commit(batch, changer)? else {
                return Ok(());
            };
            let text = self.sentence("changed", &changed) + "\n";
            changer.finish(&committed, changed, text)
        })
    }

    fn remove(&self, name: &str, changer: &mut Changer<'_>) -> Result<(), CommandError> {
        let (stored, mut batch) = (self.stored(name)?, Batch::default());
        let document = json!({"removed": stored.record["id"]});
        let text = self.sentence("removed", &stored.record) + "\n";
        batch.delete(self.kind.0.name(), stored);
        let Some(committed) = changer.commit(batch)? else {
            return Ok(());
        };
        changer.finish(&committed, document, text)
    }

    fn stored(&self, name: &str) -> Result<Stored, CommandError> {
        // A batch cannot address an ACL group through the path nested under its consumer. A new password, however,
        // needs the nested path for its salt.
        let collection = match self.kind.secret() {
            Some(_) => self.path.clone(),
            None => format!("/{}", self.kind.0.admin_path()),
        };
        self.args.target.read_again(&collection, &self.existing(name)?)
    }

    /// Finds the consumer's credential with this name or id. `name` appears neither in the request nor in the error,
    /// because the user may have passed an API key by mistake.
    fn existing(&self, name: &str) -> Result<Value, CommandError> {
        let mut found = self.args.target.all(&self.path)?;
        found.retain(|credential| id_of(credential) == name || self.kind.name_of(credential) == Some(name));
        let count = match found.len() {
            0 => "no",
            1 => return Ok(found.remove(0)),
            _ => "more than one",
        };
        let CredentialArgs { consumer, kind, .. } = self.args;
        Err(CommandError::Inapplicable(format!(
            "{consumer} has {count} {kind} credential with this name or id (`troop credential list {consumer}` shows the ids)"
        )))
    }

    /// Returns the field edits from the command line. If `reads_secret` is set, it reads the secret from a prompt or
    /// standard input and adds an edit for it.
    fn edits(
        &self,
        given: &[Edit],
        reads_secret: bool,
        errors: &mut dyn Write,
    ) -> Result<Vec<Edit>, CommandError> {
        let (secret, mut edits) = (self.kind.secret(), given.to_vec());
        if let Some(edit) = given
            .iter()
            .find(|edit| Some(edit.field()) == secret && !edit.is_from_file)
        {
            let field = edit.field();
            return Err(CommandError::Usage(format!(
                "other users of this machine can read a {field} in a command line: use --read-secret, which reads it from a prompt or from standard input, or {field}@=FILE"
            )));
        }
        if reads_secret {
            let field = secret.ok_or_else(|| {
                CommandError::Usage(format!(
                    "{} credentials have no secret: give their fields as NAME=VALUE",
                    self.kind.name()
                ))
            })?;
            edits.push(Edit::set(field, secret::read(field, errors)?));
        }
        Ok(edits)
    }

    /// Commits the batch, and returns the result together with the written credential, with its secret removed.
    fn commit(
        &self,
        batch: Batch,
        changer: &mut Changer<'_>,
    ) -> Result<Option<(Committed, Value)>, CommandError> {
        Ok(changer.commit(batch)?.map(|committed| {
            let credential = self.kind.without_secret(committed.response.body(0).clone());
            (committed, credential)
        }))
    }

    fn sentence(&self, verb: &str, credential: &Value) -> String {
        let name = self.kind.name_of(credential).unwrap_or_else(|| id_of(credential));
        let CredentialArgs { consumer, kind, .. } = self.args;
        escaped(&format!(
            "{verb} the {kind} credential {name} of the consumer {consumer}"
        ))
        .into_owned()
    }
}

/// The schema of one kind of credential.
#[derive(Clone, Copy)]
struct Kind<'a>(&'a Entity);

impl<'a> Kind<'a> {
    fn all(registry: &'a Registry) -> Vec<Self> {
        let entities = registry.entities().filter(|entity| entity.name() != MEMBERSHIPS);
        let mut kinds: Vec<Self> = entities
            .map(Kind)
            .filter(|kind| kind.requires("consumer"))
            .collect();
        kinds.sort_by_key(|kind| kind.name());
        kinds
    }

    fn named(registry: &'a Registry, name: &str) -> Result<Self, CommandError> {
        let kinds = Kind::all(registry);
        kinds
            .iter()
            .copied()
            .find(|kind| kind.name() == name)
            .ok_or_else(|| {
                let names: Vec<&str> = kinds.iter().map(|kind| kind.name()).collect();
                CommandError::Usage(format!(
                    "'{name}' is not a kind of credential; the kinds are {}",
                    names.join(", ")
                ))
            })
    }

    /// Returns the name of the plugin that uses this kind of credential. It equals the Admin API path segment, except
    /// that the path for `acl` is `acls`.
    fn name(self) -> &'static str {
        self.0.nested_path().trim_end_matches('s')
    }

    fn path(self, consumer: &Value) -> String {
        format!("/consumers/{}/{}", id_of(consumer), self.0.nested_path())
    }

    fn requires(self, field: &str) -> bool {
        self.0.field(field).is_some_and(Field::is_required)
    }

    /// Returns the name of the field that holds the secret. Each kind of credential has at most one such field.
    fn secret(self) -> Option<&'static str> {
        self.0
            .field_names()
            .find(|name| self.0.field(name).is_some_and(Field::is_secret))
    }

    /// Returns the identifier by which the plugin looks up the credential, such as a username. Returns `None` if that
    /// identifier is the secret itself.
    fn name_of(self, credential: &Value) -> Option<&str> {
        let fields = self.0.cache_key().iter().copied();
        fields
            .filter(|field| Some(*field) != self.secret())
            .find_map(|field| credential[field].as_str())
    }

    fn without_secret(self, mut credential: Value) -> Value {
        if let Some(fields) = credential.as_object_mut() {
            fields.retain(|name, _| !self.0.field(name).is_some_and(Field::is_secret));
            fields.insert("kind".to_owned(), json!(self.name()));
        }
        credential
    }
}
