#include "hmac.h"

#include <stdint.h>
#include <string.h>

#define BLOCK_SIZE 64
#define ROTATE(word, bits) ((word) >> (bits) | (word) << (32 - (bits)))

// The fractional parts of the square roots and of the cube roots of the first primes.
static const uint32_t INITIAL[8] = {
    0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19,
};
static const uint32_t ROUNDS[64] = {
    0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
    0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
    0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
    0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
    0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
    0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
    0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
    0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
};

typedef struct {
    uint32_t state[8];
    uint32_t words[64];
    uint64_t length;
} sha256;

static void compress(sha256 *hash) {
    uint32_t *w = hash->words, v[8];
    memcpy(v, hash->state, sizeof v);
    for (int i = 0; i < 64; i++) {
        if (i >= 16) {
            uint32_t a = w[i - 15], b = w[i - 2];
            w[i] = w[i - 16] + w[i - 7] + (ROTATE(a, 7) ^ ROTATE(a, 18) ^ a >> 3) + (ROTATE(b, 17) ^ ROTATE(b, 19) ^ b >> 10);
        }
        uint32_t a = v[0], e = v[4], choice = (e & v[5]) ^ (~e & v[6]), majority = (a & v[1]) | ((a | v[1]) & v[2]);
        uint32_t sum = v[7] + (ROTATE(e, 6) ^ ROTATE(e, 11) ^ ROTATE(e, 25)) + choice + ROUNDS[i] + w[i];
        for (int at = 7; at > 0; at--) v[at] = v[at - 1];
        v[4] += sum;
        v[0] = sum + (ROTATE(a, 2) ^ ROTATE(a, 13) ^ ROTATE(a, 22)) + majority;
    }
    for (int i = 0; i < 8; i++) hash->state[i] += v[i];
}

static void add(sha256 *hash, uint8_t byte) {
    uint32_t *word = &hash->words[hash->length % BLOCK_SIZE / 4];
    *word = *word << 8 | byte;
    if (++hash->length % BLOCK_SIZE == 0) compress(hash);
}

// Hashes a message. With a key, the message follows a block of the key in which each byte is XORed with `pad`.
static void digest(const uint8_t *key, uint8_t pad, const void *message, size_t length, uint8_t *result) {
    sha256 hash = {0};
    memcpy(hash.state, INITIAL, sizeof INITIAL);
    for (int at = 0; key && at < BLOCK_SIZE; at++) add(&hash, key[at] ^ pad);
    for (size_t at = 0; at < length; at++) add(&hash, ((const uint8_t *)message)[at]);

    uint64_t bits = 8 * hash.length;
    add(&hash, 0x80);
    while (hash.length % BLOCK_SIZE != BLOCK_SIZE - 8) add(&hash, 0);
    for (int shift = 56; shift >= 0; shift -= 8) add(&hash, bits >> shift);
    for (int at = 0; at < SHA256_SIZE; at++) result[at] = hash.state[at / 4] >> (24 - 8 * (at % 4));
}

void hmac_sha256_hex(const char *key, const char *message, size_t length, char *digits) {
    uint8_t block[BLOCK_SIZE] = {0}, inner[SHA256_SIZE], outer[SHA256_SIZE];
    if (strlen(key) > BLOCK_SIZE) {
        digest(NULL, 0, key, strlen(key), block);
    } else {
        memcpy(block, key, strlen(key));
    }

    digest(block, 0x36, message, length, inner);
    digest(block, 0x5c, inner, sizeof inner, outer);
    for (int at = 0; at < 2 * SHA256_SIZE; at++) digits[at] = "0123456789abcdef"[outer[at / 2] >> (at % 2 ? 0 : 4) & 0xf];
    digits[2 * SHA256_SIZE] = 0;
}
