//! Memory for direct I/O, which must begin at a multiple of the block size.

use super::BLOCK;

/// A buffer that can be filled many times.
#[derive(Debug, Default)]
pub struct AlignedBuffer(Vec<u8>);

impl AlignedBuffer {
    /// Most bytes that stay allocated after they were needed once.
    const KEPT_MAX: usize = 1 << 20;

    /// Returns the parts one after another, and then `padding` zeros.
    pub fn fill(&mut self, parts: &[&[u8]], padding: usize) -> &[u8] {
        let length = parts.iter().map(|part| part.len()).sum::<usize>() + padding;
        if !(length + BLOCK..=Self::KEPT_MAX).contains(&self.0.capacity()) {
            self.0 = Vec::with_capacity(length + BLOCK);
        }
        let start = self.0.as_ptr().align_offset(BLOCK);
        self.0.clear();
        self.0.resize(start, 0);
        parts.iter().for_each(|part| self.0.extend_from_slice(part));
        self.0.resize(start + length, 0);
        &self.0[start..]
    }

    /// Returns the bytes if they are aligned, or else a copy.
    pub(super) fn align<'a>(&'a mut self, data: &'a [u8]) -> &'a [u8] {
        if data.as_ptr().align_offset(BLOCK) == 0 { data } else { self.fill(&[data], 0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_content_is_never_padding() {
        let mut buffer = AlignedBuffer::default();
        for length in [3 * BLOCK, 5, 2 * AlignedBuffer::KEPT_MAX, 0, BLOCK] {
            let content = vec![7; length];
            let filled = buffer.fill(&[b"ab", &content], 100);
            assert_eq!(filled.as_ptr().align_offset(BLOCK), 0);
            assert!(filled == [b"ab", &content[..], &[0; 100]].concat(), "{length}");
        }
    }
}
