//! Creates, lists and revokes join tokens.

use crate::{
    credentials::token::{JoinToken, Role, TokenId, TokenOptions, TokenRow},
    duties::clocks::{agreed_time, trusted_time},
    records::member_records::{self, MemberRecordsError},
    state::cluster::Cluster,
};
use bytes::Bytes;
use std::time::Duration;
use thiserror::Error;
use troop_stdx::clock::{WallTime, now_ms};
use troop_store::{Guard, Op, Outcome, ProposeError, read};

/// The longest lifetime of a token. A token grants access to the cluster: a month is enough for a rollout, while a
/// token that lasts a year is likely to leak.
pub const TTL_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// The most uses of one token. This is enough for the edges of the largest supported cluster.
pub const USES_MAX: u32 = 1_000;
/// The most usable tokens at one time. Expired and used-up tokens are deleted when the next token is created.
pub const TOKENS_MAX: usize = 256;

#[derive(Debug, Error)]
pub enum TokensError {
    #[error("{0}")]
    Invalid(String),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    MemberRecords(#[from] MemberRecordsError),
    #[error("there is no token {0}")]
    Unknown(TokenId),
}

/// The join tokens of the cluster.
#[derive(Clone, Copy)]
pub struct JoinTokens<'a>(pub &'a Cluster);

impl JoinTokens<'_> {
    /// Creates a token. Its secret is only returned to the caller and is not stored.
    pub async fn create_token(
        self,
        role: Role,
        ttl: Duration,
        uses: u32,
    ) -> Result<(JoinToken, TokenRow), TokensError> {
        if ttl.is_zero() || ttl > TTL_MAX {
            return Err(TokensError::Invalid(format!(
                "ttl must be from 1 s to {} s",
                TTL_MAX.as_secs()
            )));
        }
        if !(1..=USES_MAX).contains(&uses) {
            return Err(TokensError::Invalid(format!("uses must be from 1 to {USES_MAX}")));
        }
        let now = now_ms();
        // Use the CA from the store, not the issuer of this node's certificate, which may be outdated and about to be
        // renewed.
        let authority = read(&*self.0.store, |view| member_records::authority(view))?;
        let token = JoinToken::generate(authority.fingerprint());
        let options = TokenOptions {
            role,
            created_at_ms: now,
            expires_at_ms: now + ttl.as_millis() as u64,
            uses,
        };
        let row = token.to_row(options);
        let mut ops = self.delete_unusable(now).await?;
        ops.push(Op::Put {
            key: member_records::token_key(&token.id()),
            value: Bytes::from(row.to_bytes()),
        });
        let guards = vec![Guard::Absent(member_records::token_key(&token.id()))];
        match self.0.writer.write(guards, ops).await? {
            Outcome::Applied(revision) => {
                // A timeout is ignored: the token is valid even if this node has not applied the write yet.
                let _ = self.0.wait_until_applied(revision).await;
                Ok((token, row))
            }
            Outcome::Refused { .. } => Err(TokensError::Invalid(
                "a token with the same id exists: try again".into(),
            )),
        }
    }

    /// Returns all tokens that are neither expired nor used up.
    pub fn tokens(self) -> Result<Vec<(TokenId, TokenRow)>, TokensError> {
        let now = now_ms();
        let all = read(&*self.0.store, |view| member_records::tokens(view))?;
        Ok(all.into_iter().filter(|(_, row)| is_usable(row, now)).collect())
    }

    pub async fn revoke_token(self, id: TokenId) -> Result<(), TokensError> {
        let key = member_records::token_key(&id);
        let guards = vec![Guard::Present(key.clone())];
        match self.0.writer.write(guards, vec![Op::Delete { key }]).await? {
            Outcome::Applied(revision) => {
                // A timeout is ignored: the token is revoked even if this node has not applied the write yet.
                let _ = self.0.wait_until_applied(revision).await;
                Ok(())
            }
            Outcome::Refused { .. } => Err(TokensError::Unknown(id)),
        }
    }

    /// Returns the operations that delete expired and used-up tokens, to be added to the next write. Fails if there are
    /// too many usable tokens.
    async fn delete_unusable(self, now: u64) -> Result<Vec<Op>, TokensError> {
        let all = read(&*self.0.store, |view| member_records::tokens(view))?;
        let usable = all.iter().filter(|(_, row)| is_usable(row, now)).count();
        if usable >= TOKENS_MAX {
            return Err(TokensError::Invalid(format!(
                "there are {TOKENS_MAX} tokens already: revoke some first"
            )));
        }
        let has_expired = |row: &TokenRow| row.uses_left() > 0 && !is_usable(row, now);
        let passed = if all.iter().any(|(_, row)| has_expired(row)) {
            agreed_time(self.0).await
        } else {
            trusted_time(self.0).at_most(WallTime::from_ms(now))
        };
        let unusable = all.iter().filter(|(_, row)| !is_usable(row, passed.as_ms()));
        Ok(unusable
            .map(|(id, _)| Op::Delete {
                key: member_records::token_key(id),
            })
            .collect())
    }
}

fn is_usable(row: &TokenRow, now: u64) -> bool {
    row.uses_left() > 0 && now < row.expires_at_ms()
}
