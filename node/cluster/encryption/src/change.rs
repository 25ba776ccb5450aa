//! Changes of the data keys. Each is one transaction, which is refused while a large change set is staged: its parts
//! have the form of before. First new values get the new form, then all rows are rewritten, and when the history has
//! no older values any more, the older keys are deleted.

use crate::{
    cipher::Secret,
    conversion::Conversion,
    key_ring::{KeyRing, Keys, StoredKeyRing, ring_key},
    stored_row::secret_tables,
    view::DecryptedView,
};
use thiserror::Error;
use troop_store::{Ensure, Guard, Key, Op, ReadView, Revision, Space, ViewError, stage};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    On,
    Off,
    /// All values are encrypted anew.
    NewDataKey,
}

#[derive(Debug, Error)]
pub enum ChangeError {
    #[error("encryption_key is not set on this node")]
    NoKey,
    #[error("the configuration is not encrypted; `troop encryption on` encrypts it")]
    NotEncrypted,
    #[error("the last change of the encryption is not finished; `troop encryption status` shows when it is")]
    Unfinished,
    #[error(transparent)]
    View(#[from] ViewError),
}

/// Parts of a transaction for the store below.
#[derive(Clone, Debug, Default)]
pub struct Step {
    pub guards: Vec<Guard>,
    /// There may be none, if rows were looked at and no one had to be rewritten.
    pub ops: Vec<Op>,
    pub ensures: Vec<Ensure>,
}

impl Keys {
    /// Begins a change. `None` if everything is so already. Views are the state as it is stored.
    ///
    /// # Errors
    /// This node has no key, or cannot read the present ones. Rows are still rewritten for the last change.
    pub fn change(&self, view: &dyn ReadView, change: Change) -> Result<Option<Step>, ChangeError> {
        let ring = self.ring(view)?;
        let before = ring.stored.current;
        let mut next = ring.stored.clone();
        match (change, before) {
            (Change::On, Some(_)) | (Change::Off, None) => return Ok(None),
            (Change::NewDataKey, None) => return Err(ChangeError::NotEncrypted),
            (Change::Off, Some(_)) => next.current = None,
            // Each form that rows may have costs a look-up, so there are three at most.
            (Change::On | Change::NewDataKey, _) if !next.rows.is_empty() => {
                return Err(ChangeError::Unfinished);
            }
            (Change::On, None) | (Change::NewDataKey, Some(_)) => {
                let operator = self.current(&ring).ok_or(ChangeError::NoKey)?;
                let number = ring.data_keys().last_key_value().map_or(1, |(last, _)| last + 1);
                next = self.wrapped(&ring);
                next.keys.insert(number, operator.wrap(number, &random()));
                next.current = Some(number);
            }
        }
        if is_unused(view)? {
            // There is nothing to rewrite, if it stays so until the change is applied.
            next.rows.clear();
            forget_others(&mut next);
            let mut step = step(&ring, &next);
            step.guards.push(Guard::UnchangedSince(view.revision()));
            return Ok(Some(step));
        }
        next.rows = ring.forms();
        next.rows.retain(|form| *form != next.current);
        Ok(Some(step(&ring, &next)))
    }

    /// Encrypts the data keys with the first of this node's keys. `None` if they are, or if there are none.
    ///
    /// # Errors
    /// This node cannot read them.
    pub fn change_operator_key(&self, view: &dyn ReadView) -> Result<Option<Step>, ViewError> {
        let ring = self.ring(view)?;
        let next = self.wrapped(&ring);
        let is_old = !ring.data_keys().is_empty() && next.operator != ring.stored.operator;
        Ok(is_old.then(|| step(&ring, &next)))
    }

    /// What is left to do for a change. `None` if nothing is, or not yet.
    ///
    /// # Errors
    /// The storage fails, or this node does not have the key.
    pub fn next_step(
        &self,
        view: &dyn ReadView,
        conversion: &mut Conversion,
    ) -> Result<Option<Step>, ViewError> {
        let ring = self.ring(view)?;
        let mut next = ring.stored.clone();
        if !next.rows.is_empty() {
            if let Some(ops) = conversion.next_ops(view, &DecryptedView::new(view, self))? {
                return Ok(Some(Step {
                    guards: vec![ring.guard()],
                    ops,
                    ensures: Vec::new(),
                }));
            }
            for form in std::mem::take(&mut next.rows) {
                if !next.history.contains(&form) {
                    next.history.push(form);
                }
            }
            return Ok(Some(step(&ring, &next)));
        }
        if next.history.is_empty() {
            return Ok(None);
        }
        // Values of older forms were last written before the row was. Of the revision before the floor, some events may
        // be left.
        let history = view.history();
        let first = Revision::new(history.floor()?.get().saturating_sub(1));
        let oldest = history.revision_from(first)?;
        if oldest.is_some_and(|oldest| Some(oldest) <= ring.revision) {
            return Ok(None);
        }
        forget_others(&mut next);
        Ok(Some(step(&ring, &next)))
    }

    /// The same data keys, encrypted with the first of this node's keys.
    fn wrapped(&self, ring: &KeyRing) -> StoredKeyRing {
        let Some(operator) = self.current(ring) else {
            return ring.stored.clone();
        };
        let keys = ring.data_keys().iter();
        StoredKeyRing {
            keys: keys
                .map(|(number, key)| (*number, operator.wrap(*number, &key.secret)))
                .collect(),
            operator: operator.fingerprint().to_owned(),
            ..ring.stored.clone()
        }
    }
}

/// Nothing has another form than the current one any more.
fn forget_others(ring: &mut StoredKeyRing) {
    ring.history.clear();
    ring.keys.retain(|number, _| Some(*number) == ring.current);
}

/// Whether a cluster was never configured.
fn is_unused(view: &dyn ReadView) -> Result<bool, ViewError> {
    let is_empty = |prefix: Key| Ok::<_, ViewError>(view.scan(&prefix, None, 1)?.is_empty());
    let [responses, rollout] = secret_tables();
    Ok(view.history().is_empty()?
        && is_empty(Key::space(Space::Record))?
        && is_empty(responses)?
        && is_empty(rollout)?)
}

fn random() -> Secret {
    let mut secret = Secret::default();
    aws_lc_rs::rand::fill(&mut secret).expect("invariant: the system has random numbers");
    secret
}

fn step(ring: &KeyRing, next: &StoredKeyRing) -> Step {
    let value = serde_json::to_vec(next).expect("invariant: numbers and texts can be written as JSON");
    Step {
        guards: vec![ring.guard()],
        ops: vec![Op::Put {
            key: ring_key(),
            value: value.into(),
        }],
        ensures: vec![Ensure::PrefixEmpty(stage::all_chunks())],
    }
}
