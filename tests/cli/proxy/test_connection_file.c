/* A connection file's keys are either used or reported. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <string.h>

#include "base/alloc.h"
#include "cli/proxy/connection_file.h"

/* The test keys of the manual page zmq_curve(7). */
#define PUBLIC "rq:rM>}U?@Lns47E1%kR.o@n%FcmmsL/@{H8]yf7"
#define SECRET_END "KVSB%%)wK0E.X)V>+}o?pNmC{O&4W4b!Ni{Lh6"
#define SECRET "JT" SECRET_END
#define OTHER_PUBLIC "Yne@$w-vo<fVvi]a<NY6T1ed:M$fCG*[IaLV{hID"
#define KEYS(public, secret) \
    ",\"curve_publickey\":\"" public "\",\"curve_secretkey\":\"" secret "\""

static bool has_curve = true;

/* A mock that replaces libzmq's function, to simulate a build without CURVE. */
int zmq_has(const char *capability);
int zmq_has(const char *capability)
{
    return has_curve && !strcmp(capability, "curve");
}

static int parse(const char *fields, struct connection_file *ret, struct err *e)
{
    autofree char *text = xasprintf("{\"shell_port\":1,\"control_port\":2,\"stdin_port\":3,"
                                    "\"iopub_port\":4,\"hb_port\":5%s}",
                                    fields);
    return connection_file_parse(text, strlen(text), ret, e);
}

static void test_without_encryption(void **state)
{
    (void)state;
    struct connection_file f = {0};
    assert_int_equal(parse("", &f, NULL), 0);
    assert_string_equal(f.endpoints[SOCK_HB], "tcp://127.0.0.1:5");
    assert_string_equal(f.key, "");
    assert_false(f.is_encrypted);
    connection_file_free(&f);
    assert_int_equal(
        parse(",\"transport\":\"ipc\",\"ip\":\"k\",\"key\":\"s\",\"kernel_name\":\"n\","
              "\"curve_publickey\":null,\"curve_secretkey\":null",
              &f, NULL),
        0);
    assert_string_equal(f.endpoints[SOCK_CONTROL], "ipc://k-2");
    assert_string_equal(f.key, "s");
    assert_string_equal(f.kernel_name, "n");
    assert_false(f.is_encrypted);
    connection_file_free(&f);
}

static void test_with_encryption(void **state)
{
    (void)state;
    struct connection_file f = {0};
    assert_int_equal(parse(KEYS(PUBLIC, SECRET), &f, NULL), 0);
    assert_true(f.is_encrypted);
    assert_string_equal(f.curve.public_key, PUBLIC);
    assert_string_equal(f.curve.secret_key, SECRET);
    connection_file_free(&f);
}

static void test_invalid_keys(void **state)
{
    (void)state;
    static const struct {
        const char *fields, *message;
    } cases[] = {
        {",\"curve_publickey\":\"" PUBLIC "\"", "curve_secretkey is missing"},
        {",\"curve_secretkey\":\"" SECRET "\",\"curve_publickey\":null", "publickey is missing"},
        {",\"curve_publickey\":1,\"curve_secretkey\":2", "curve_publickey is not text"},
        {",\"curve_secretkey\":false", "curve_secretkey is not text"},
        {",\"key\":5", "key is not text"},
        {KEYS(PUBLIC, SECRET "\\u0000"), "curve_secretkey is not text"},
        {KEYS("", ""), "public key is not 40"},
        {KEYS(PUBLIC, SECRET_END), "secret key is not 40"},
        {KEYS(PUBLIC, SECRET "00000"), "secret key is not 40"},
        {KEYS(PUBLIC, "J~" SECRET_END), "secret key is not 40"},
        {KEYS(PUBLIC, "\\u00e9" SECRET_END), "secret key is not 40"},
        {KEYS(PUBLIC, "##" SECRET_END), "secret key is not 40"}, /* a group beyond 32 bits */
        {KEYS(OTHER_PUBLIC, SECRET), "does not belong"},
        {KEYS(SECRET, PUBLIC), "does not belong"},
    };
    for (size_t i = 0; i < COUNTOF(cases); i++) {
        struct connection_file f = {0};
        struct err e = {0};
        assert_int_equal(parse(cases[i].fields, &f, &e), ERR_CONFIG);
        if (!strstr(e.msg, cases[i].message) || strstr(e.msg, SECRET_END))
            fail_msg("%s: %s", cases[i].fields, e.msg);
        assert_null(f.key);
    }
}

static void test_libzmq_without_curve(void **state)
{
    (void)state;
    struct connection_file f = {0};
    struct err e = {0};
    has_curve = false;
    int encrypted = parse(KEYS(PUBLIC, SECRET), &f, &e), plain = parse("", &f, NULL);
    has_curve = true;
    assert_int_equal(encrypted, ERR_CONFIG);
    assert_non_null(strstr(e.msg, "without CURVE"));
    assert_int_equal(plain, 0);
    connection_file_free(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_without_encryption),
        cmocka_unit_test(test_with_encryption),
        cmocka_unit_test(test_invalid_keys),
        cmocka_unit_test(test_libzmq_without_curve),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
