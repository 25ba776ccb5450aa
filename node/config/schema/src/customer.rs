//! Tells apart the customers that have had one consumer's name at different times.

use uuid::Uuid;

/// Returns the id of the customer with this `custom_id`, among those whose name gives them the id `of_name`. The result is
/// stored, so the computation must never change.
pub fn customer_id(of_name: Uuid, custom_id: &str) -> Uuid {
    Uuid::new_v5(&of_name, custom_id.as_bytes())
}
