//! Histories of operations as clients saw them. They hold nothing that only a node knows.
//!
//! An operation ends *ok* (with a response), *fail* (it certainly had no effect) or *info* (unknown: it may
//! take effect now, later or never). After an *info* the client continues under a new process id, because a
//! process has only one open operation.

pub mod edn;
pub mod recorder;

use std::{fmt::Debug, time::Duration};

/// Nanoseconds since the run began.
pub type Nanos = u64;

pub fn nanos(duration: Duration) -> Nanos {
    Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

/// An operation on an object, and how it is written in a history.
pub trait Invocation: Clone + Debug + Send + 'static {
    type Response: Clone + Debug + Send + 'static;

    /// The operation's name, as in `:f :read`.
    fn name(&self) -> &'static str;

    /// The argument as EDN.
    fn argument(&self) -> String;

    /// Argument and response as EDN, as in the `:ok` entry.
    fn ok_value(&self, response: &Self::Response) -> String;

    /// Whether the response says that the object's state did not allow the operation. Our checkers use this
    /// information. For Jepsen's checkers the operation failed.
    fn is_refusal(&self, _answer: &Self::Response) -> bool {
        false
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End<A> {
    /// It took effect, with this response.
    Ok(A),
    /// It certainly had no effect.
    Fail(String),
    /// The outcome is unknown.
    Info(String),
}

#[derive(Clone, Debug)]
pub struct Operation<C: Invocation> {
    /// A process has one open operation at a time, and none after an info.
    pub process: u64,
    /// The node that received the request.
    pub node: usize,
    pub invocation: C,
    /// When the request was sent.
    pub invoked: Nanos,
    /// When the client stopped waiting.
    pub ended: Nanos,
    pub end: End<C::Response>,
}

impl<C: Invocation> Operation<C> {
    pub fn response(&self) -> Option<&C::Response> {
        match &self.end {
            End::Ok(response) => Some(response),
            End::Fail(_) | End::Info(_) => None,
        }
    }

    /// Whether it may have taken effect.
    pub fn is_possible(&self) -> bool {
        !matches!(self.end, End::Fail(_))
    }

    /// Whether its outcome is unknown.
    pub fn is_info(&self) -> bool {
        matches!(self.end, End::Info(_))
    }
}

/// All operations on one object, ordered by their start.
#[derive(Clone, Debug)]
pub struct History<C: Invocation> {
    operations: Vec<Operation<C>>,
}

impl<C: Invocation> History<C> {
    pub fn new(mut operations: Vec<Operation<C>>) -> Self {
        operations.sort_by_key(|operation| operation.invoked);
        History { operations }
    }

    pub fn operations(&self) -> &[Operation<C>] {
        &self.operations
    }

    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for operation in &self.operations {
            match operation.end {
                End::Ok(_) => counts.ok += 1,
                End::Fail(_) => counts.fail += 1,
                End::Info(_) => counts.info += 1,
            }
        }
        counts
    }

    /// Checks that no process has two open operations or continues after an info. Otherwise no result about
    /// the history is valid.
    pub fn is_well_formed(&self) -> Result<(), String> {
        let mut last = std::collections::HashMap::new();
        for operation in &self.operations {
            if operation.ended < operation.invoked {
                return Err(format!(
                    "process {} has a response before its request",
                    operation.process
                ));
            }
            let before = last.insert(operation.process, (operation.ended, operation.is_info()));
            match before {
                Some((_, true)) => {
                    return Err(format!("process {} continues after an info", operation.process));
                }
                Some((ended, false)) if ended > operation.invoked => {
                    return Err(format!("process {} has two open operations", operation.process));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub ok: u64,
    pub fail: u64,
    pub info: u64,
}

impl Counts {
    pub fn add(&mut self, other: Counts) {
        self.ok += other.ok;
        self.fail += other.fail;
        self.info += other.info;
    }

    pub fn total(self) -> u64 {
        self.ok + self.fail + self.info
    }
}
