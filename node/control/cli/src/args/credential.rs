//! The arguments of `troop credential`.

use clap::{Args, Subcommand};

use super::change::ChangeArgs;
use crate::edit::Edit;
use crate::target_args::Target;

#[derive(Debug, Subcommand)]
pub(crate) enum CredentialCommand {
    /// Give a consumer a credential. If the credential needs a password, the command reads it from a prompt or from
    /// standard input. Other secrets, such as API keys, are generated and printed once.
    Add {
        #[command(flatten)]
        credential: CredentialArgs,
        #[command(flatten)]
        values: CredentialValues,
    },
    /// List the credentials of a consumer, without their secrets.
    List {
        /// Name or id of the consumer.
        consumer: String,
        /// List only credentials of this kind, such as basic-auth.
        kind: Option<String>,
        #[command(flatten)]
        target: Target,
    },
    /// Change fields of a credential. If no field is given, read a new password or secret from a prompt or from standard
    /// input.
    Set {
        #[command(flatten)]
        credential: CredentialArgs,
        /// Name or id of the credential, as `credential list` shows it.
        name: String,
        #[command(flatten)]
        values: CredentialValues,
    },
    /// Remove a credential.
    Remove {
        #[command(flatten)]
        credential: CredentialArgs,
        /// Name or id of the credential, as `credential list` shows it.
        name: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CredentialArgs {
    /// Name or id of the consumer.
    pub(crate) consumer: String,
    /// The plugin that checks the credential: basic-auth, key-auth, jwt, hmac-auth, oauth2, mtls-auth or acl.
    pub(crate) kind: String,
    #[command(flatten)]
    pub(crate) change: ChangeArgs,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Args)]
pub(crate) struct CredentialValues {
    /// Fields of the credential other than its secret, such as `username=anna` or `group=admins`. A secret can come
    /// from a file, as in `password@=FILE`.
    #[arg(value_name = "NAME=VALUE", value_parser = Edit::parse)]
    pub(crate) fields: Vec<Edit>,
    /// Read the secret from a prompt or from standard input. Use this flag to supply your own secret for a new
    /// credential, or to replace the secret of an existing one.
    #[arg(long)]
    pub(crate) read_secret: bool,
}
