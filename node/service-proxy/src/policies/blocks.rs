//! Cuts overlapping blocks of addresses into ranges that lie in the same blocks throughout.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api::ip_range::to_number;
use std_ext::CollectBTree;

use super::policy::Block;

/// Number of boundaries of other blocks from which a block that contains them is wide.
const WIDE_MIN: usize = 32;

/// The blocks that overlap many others, as ranges, by their numbers. Cutting those would take quadratic space.
pub(crate) fn wide_blocks<'a>(
    blocks: &(impl Iterator<Item = (usize, &'a Block)> + Clone),
) -> BTreeMap<usize, Vec<(IpAddr, IpAddr)>> {
    let boundaries =
        |block: &'a Block| block.except.iter().chain([&block.range]).flat_map(|(first, last)| [*first, *last]);
    let mut all: Vec<IpAddr> = blocks.clone().flat_map(|(_, block)| boundaries(block)).collect();
    all.sort_unstable();

    let wide = blocks.clone().filter(|(_, block)| {
        let (first, last) = block.range;
        let inside = all.partition_point(|it| *it <= last) - all.partition_point(|it| *it < first);
        inside >= WIDE_MIN + boundaries(block).count()
    });
    let ranges = |block: &Block| {
        let address = |number| to_address(number, block.range.0.is_ipv4());
        without_exceptions(block).into_iter().map(|(first, last)| (address(first), address(last))).collect()
    };
    wide.map(|(number, block)| (number, ranges(block))).collect_btree()
}

fn to_address(number: u128, is_ipv4: bool) -> IpAddr {
    if is_ipv4 { IpAddr::V4(u32::try_from(number).unwrap_or(u32::MAX).into()) } else { IpAddr::V6(number.into()) }
}

/// Ranges of one family, by their first address: the last address, and the numbers of the blocks that contain them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BlockRanges {
    v4: BTreeMap<u128, (u128, Vec<usize>)>,
    v6: BTreeMap<u128, (u128, Vec<usize>)>,
}

impl BlockRanges {
    /// Cuts blocks, which have numbers.
    pub(crate) fn of<'a>(blocks: &(impl Iterator<Item = (usize, &'a Block)> + Clone)) -> Self {
        let family = |v4: bool| cut(blocks.clone().filter(move |(_, block)| block.range.0.is_ipv4() == v4));
        Self { v4: family(true), v6: family(false) }
    }

    /// The blocks that contain an address.
    pub(crate) fn containing(&self, address: IpAddr) -> &[usize] {
        let ranges = if address.is_ipv4() { &self.v4 } else { &self.v6 };
        let number = to_number(address);
        let range = ranges.range(..=number).next_back().filter(|(_, (last, _))| number <= *last);
        range.map_or(&[], |(_, (_, blocks))| blocks)
    }

    /// All ranges, as first and last address, with their blocks.
    pub(crate) fn iter(&self) -> impl Iterator<Item = ((IpAddr, IpAddr), &[usize])> {
        let (v4, v6) = (|number| to_address(number, true), |number| to_address(number, false));
        let first = self.v4.iter().map(move |(first, (last, blocks))| ((v4(*first), v4(*last)), blocks.as_slice()));
        first.chain(self.v6.iter().map(move |(first, (last, blocks))| ((v6(*first), v6(*last)), blocks.as_slice())))
    }
}

fn cut<'a>(blocks: impl Iterator<Item = (usize, &'a Block)>) -> BTreeMap<u128, (u128, Vec<usize>)> {
    // Blocks that begin at an address, and blocks that end before it.
    let mut changes: BTreeMap<u128, (Vec<usize>, Vec<usize>)> = BTreeMap::new();
    for (number, block) in blocks {
        for (first, last) in without_exceptions(block) {
            changes.entry(first).or_default().0.push(number);
            // The range of the last address never ends.
            if let Some(next) = last.checked_add(1) {
                changes.entry(next).or_default().1.push(number);
            }
        }
    }
    let mut ranges = BTreeMap::new();
    let mut open = BTreeSet::new();
    let mut starts = changes.keys().copied().skip(1).collect::<Vec<_>>().into_iter();
    for (first, (begin, end)) in &changes {
        for block in end {
            open.remove(block);
        }
        open.extend(begin);
        let last = starts.next().map_or(u128::MAX, |next| next - 1);
        if !open.is_empty() {
            ranges.insert(*first, (last, open.iter().copied().collect()));
        }
    }
    ranges
}

/// The parts of a block between its exceptions.
fn without_exceptions(block: &Block) -> Vec<(u128, u128)> {
    let numbers = |(first, last): &(IpAddr, IpAddr)| (to_number(*first), to_number(*last));
    let (mut first, last) = numbers(&block.range);
    let mut except: Vec<_> = block.except.iter().map(numbers).collect();
    except.sort_unstable();
    let mut parts = Vec::new();
    for (except_first, except_last) in except {
        if except_first > first {
            parts.push((first, except_first - 1));
        }
        match except_last.checked_add(1) {
            Some(next) => first = first.max(next),
            None => return parts,
        }
    }
    if first <= last {
        parts.push((first, last));
    }
    parts
}
