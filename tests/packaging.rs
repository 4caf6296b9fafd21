//! Installation and packages.

mod installer;
mod packages;
