// HMAC-SHA256 (RFC 2104, FIPS 180-4), which the C library lacks.

#include <stddef.h>

#define SHA256_SIZE 32

// Writes the signature of a message as a string of 64 hexadecimal digits.
void hmac_sha256_hex(const char *key, const char *message, size_t length, char *digits);
