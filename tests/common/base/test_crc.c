/* crc32c() agrees with the checksum's definition at every length. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/crypto.h"

static void test_against_one_bit_at_a_time(void **state)
{
    (void)state;
    uint8_t data[13000];
    uint32_t expected = ~0u;
    assert_int_equal(crc32c(0, "123456789", 9), 0xe3069283);
    for (size_t len = 1; len <= sizeof data; len++) {
        data[len - 1] = (uint8_t)(expected >> 11 ^ len);
        expected ^= data[len - 1];
        for (int bit = 0; bit < 8; bit++)
            expected = expected >> 1 ^ (expected & 1) * 0x82f63b78u;
        size_t cut = len % 7;
        assert_int_equal(crc32c(crc32c(0, data, cut), data + cut, len - cut), ~expected);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_against_one_bit_at_a_time)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
