//! The traditional crypt(3), which `htpasswd -d` uses: DES (FIPS 46-3) with a salt, 25 times over a block of zeros.
//!
//! Tables number the bits from 1, beginning with the most significant one.

use super::DIGITS;

const ITERATIONS: usize = 25;
const KEY_CHOICE_1: [u8; 56] = [
    57, 49, 41, 33, 25, 17, 9, 1, 58, 50, 42, 34, 26, 18, 10, 2, 59, 51, 43, 35, 27, 19, 11, 3, 60, 52, 44, 36, 63, 55,
    47, 39, 31, 23, 15, 7, 62, 54, 46, 38, 30, 22, 14, 6, 61, 53, 45, 37, 29, 21, 13, 5, 28, 20, 12, 4,
];
const KEY_CHOICE_2: [u8; 48] = [
    14, 17, 11, 24, 1, 5, 3, 28, 15, 6, 21, 10, 23, 19, 12, 4, 26, 8, 16, 7, 27, 20, 13, 2, 41, 52, 31, 37, 47, 55, 30,
    40, 51, 45, 33, 48, 44, 49, 39, 56, 34, 53, 46, 42, 50, 36, 29, 32,
];
const KEY_SHIFTS: [u8; 16] = [1, 1, 2, 2, 2, 2, 2, 2, 1, 2, 2, 2, 2, 2, 2, 1];
const PERMUTATION: [u8; 32] = [
    16, 7, 20, 21, 29, 12, 28, 17, 1, 15, 23, 26, 5, 18, 31, 10, 2, 8, 24, 14, 32, 27, 3, 9, 19, 13, 30, 6, 22, 11, 4,
    25,
];
/// The first row of the final permutation. In each further row, all numbers are one less.
const FINAL_ROW: [u8; 8] = [40, 8, 48, 16, 56, 24, 64, 32];
/// The rows of the substitution boxes, with one hexadecimal digit for each column.
const BOXES: [[u64; 4]; 8] = [
    [0xE4D1_2FB8_3A6C_5907, 0x0F74_E2D1_A6CB_9538, 0x41E8_D62B_FC97_3A50, 0xFC82_4917_5B3E_A06D],
    [0xF18E_6B34_972D_C05A, 0x3D47_F28E_C01A_69B5, 0x0E7B_A4D1_58C6_932F, 0xD8A1_3F42_B67C_05E9],
    [0xA09E_63F5_1DC7_B428, 0xD709_346A_285E_CBF1, 0xD649_8F30_B12C_5AE7, 0x1AD0_6987_4FE3_B52C],
    [0x7DE3_069A_1285_BC4F, 0xD8B5_6F03_472C_1AE9, 0xA690_CB7D_F13E_5284, 0x3F06_A1D8_945B_C72E],
    [0x2C41_7AB6_853F_D0E9, 0xEB2C_47D1_50FA_3986, 0x421B_AD78_F9C5_630E, 0xB8C7_1E2D_6F09_A453],
    [0xC1AF_9268_0D34_E75B, 0xAF42_7C95_61DE_0B38, 0x9EF5_28C3_704A_1DB6, 0x432C_95FA_BE17_608D],
    [0x4B2E_F08D_3C97_5A61, 0xD0B7_491A_E35C_2F86, 0x14BD_C37E_AF68_0592, 0x6BD8_14A7_950F_E23C],
    [0xD284_6FB1_A93E_50C7, 0x1FD8_A374_C56B_0E92, 0x7B41_9CE2_06AD_F358, 0x21E7_4A8D_FC90_356B],
];

/// The hash of a password with the salt that another hash begins with. Only eight characters of the password count.
pub(super) fn crypt(password: &[u8], hash: &str) -> Option<String> {
    let mut text = hash.get(..2)?.to_owned();
    let mut salt = 0;
    for digit in text.bytes().rev() {
        salt = (salt << 6) | u64::try_from(DIGITS.iter().position(|known| *known == digit)?).ok()?;
    }
    // Each bit of the salt swaps two bits of the expanded half block, beginning with the first and the 25th.
    let swapped = salt.reverse_bits() >> 40;

    let keys = round_keys(password);
    let (mut left, mut right) = (0, 0);
    for _ in 0..ITERATIONS {
        for key in keys {
            (left, right) = (right, left ^ cipher_function(right, key, swapped));
        }
        (left, right) = (right, left);
    }

    let last: Vec<u8> = (0..8).flat_map(|row| FINAL_ROW.map(|bit| bit - row)).collect();
    let block = u128::from(permute((left << 32) | right, 64, &last)) << 2;
    text.extend((0..11).rev().map(|nth| char::from(DIGITS[((block >> (6 * nth)) & 63) as usize])));
    Some(text)
}

fn round_keys(password: &[u8]) -> [u64; 16] {
    const HALF: u64 = (1 << 28) - 1;
    let key = (0..8).fold(0, |key, nth| (key << 8) | u64::from(password.get(nth).map_or(0, |byte| byte << 1)));
    let chosen = permute(key, 64, &KEY_CHOICE_1);
    let mut halves = [chosen >> 28, chosen & HALF];
    KEY_SHIFTS.map(|shift| {
        halves = halves.map(|half| ((half << shift) | (half >> (28 - shift))) & HALF);
        permute((halves[0] << 28) | halves[1], 56, &KEY_CHOICE_2)
    })
}

fn cipher_function(half: u64, key: u64, swapped: u64) -> u64 {
    let wrapped = ((half & 1) << 33) | (half << 1) | (half >> 31);
    let expanded = (0..8).rev().fold(0, |bits: u64, nth| (bits << 6) | ((wrapped >> (4 * nth)) & 63));
    let difference = ((expanded >> 24) ^ expanded) & swapped;
    let input = expanded ^ difference ^ (difference << 24) ^ key;

    let substituted = BOXES.iter().enumerate().fold(0, |bits, (nth, rows)| {
        let six = (input >> (42 - 6 * nth)) & 63;
        let (row, column) = (((six >> 4) & 2) | (six & 1), (six >> 1) & 15);
        (bits << 4) | ((rows[(row & 3) as usize] >> (60 - 4 * column)) & 15)
    });
    permute(substituted, 32, &PERMUTATION)
}

/// The listed bits of a number that has `width` bits.
fn permute(number: u64, width: u8, table: &[u8]) -> u64 {
    table.iter().fold(0, |bits, position| (bits << 1) | ((number >> (width - position)) & 1))
}
