//! Quantities of the API as numbers.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// Thousandths in a quantity, rounded up; `None` if it is invalid.
pub fn milli(quantity: &Quantity) -> Option<i128> {
    parse(quantity).map(|quantity| i128::from(quantity.milli()))
}

/// Whole units in a quantity, rounded up: bytes.
pub fn units(quantity: &Quantity) -> Option<u64> {
    parse(quantity).and_then(|quantity| u64::try_from(quantity.bytes()).ok())
}

fn parse(quantity: &Quantity) -> Option<api::quantity::Quantity> {
    quantity.0.parse().ok()
}
