//! The seeded comparison of rewound instances with fresh ones.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Compares the requests of generated components, and checks that each way to get an instance was used often.
fn compare(components: usize) {
    let mut random = StdRng::seed_from_u64(1);
    let mut counts = [0; 4];
    for _ in 0..components {
        let coverage = fuzz::compare_rewinding(&random.random::<[u8; 256]>());
        let added = [coverage.rewound, coverage.rewound_with_handles, coverage.recycled, coverage.new];
        counts.iter_mut().zip(added).for_each(|(count, added)| *count += added);
    }
    assert!(counts.iter().all(|count| *count > components), "{counts:?}");
}

#[test]
fn no_guest_can_tell_a_rewound_instance_from_a_fresh_one() {
    compare(150);
}

mod extended {
    #[test]
    fn thousands_of_guests_cannot_tell_either() {
        super::compare(3_000);
    }
}
