//! The tests that a command runs.

/// Tests that take too long for every run, and have commands of their own: `test-sdks`, `test-s3` and a benchmark.
const SEPARATE_TESTS: [&str; 3] =
    ["wasm_backends::sdks::", "blobs::s3::tests::objects_are_stored_in_a_real_server", "overhead::of_host_interfaces"];

/// Part of the names of the long tests. It has no leading colons, because the module can be at the root of a program.
const EXTENDED: &str = "extended::";

/// A set of tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selection<'a> {
    /// The tests that every change must pass: all but those in modules named `extended`.
    Gate,
    /// The tests in modules named `extended`.
    Extended,
    /// The tests of either set whose names contain this text.
    Named(&'a str),
}

impl Selection<'_> {
    /// Returns the arguments that make a test program run these tests.
    pub(super) fn arguments(self) -> Vec<String> {
        // One argument each, because programs with their own harness take every other word for a filter.
        let skip = |name: &str| format!("--skip={name}");
        let filter = match self {
            Self::Gate => skip(EXTENDED),
            Self::Extended => EXTENDED.to_owned(),
            Self::Named(text) => text.to_owned(),
        };
        [filter].into_iter().chain(SEPARATE_TESTS.map(skip)).collect()
    }
}
