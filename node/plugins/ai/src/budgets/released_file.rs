//! The file `budgets`, in which releases up to 0.6.0 may leave the spending. It has a header with the format version, and then
//! blocks of shares, each with a length and a checksum.

use super::{account::BudgetKey, spending::Spending};
use bytes::Buf;
use siphasher::sip::SipHasher13;
use troop_ledger::accounts::AccountKey as _;

const HEAD: &[u8] = b"troop budgets 1\n";

/// Merges the content of a file into the spending, which may be done repeatedly. Returns the number of bytes that were
/// skipped because their block is damaged, or `None` if the header is unknown.
pub fn read(bytes: &[u8], spending: &Spending) -> Option<usize> {
    let (mut bytes, mut skipped_bytes) = (bytes.strip_prefix(HEAD)?, 0);
    while let Some((checksum, block, rest)) = split_block(bytes) {
        let is_intact = SipHasher13::new().hash(block) == checksum;
        match BudgetKey::read(block).filter(|_| is_intact) {
            Some(shares) => spending.merge(shares),
            None => skipped_bytes += bytes.len() - rest.len(),
        }
        bytes = rest;
    }
    Some(skipped_bytes + bytes.len())
}

fn split_block(mut bytes: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let (length, checksum) = (bytes.try_get_u32_le().ok()?, bytes.try_get_u64_le().ok()?);
    let (block, rest) = bytes.split_at_checked(length as usize)?;
    Some((checksum, block, rest))
}
