/* The S3 client's settings, URLs and parsers. No test here makes a request. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <string.h>

#include "base/alloc.h"
#include "base/formats/shell_word.h"
#include "base/sys.h"
#include "s3/aws_file.h"
#include "s3/credentials.h"
#include "s3/endpoint.h"
#include "s3/failure.h"
#include "s3/xml.h"
#include "wire/sigv4.h"

#define ROUNDS 500

static unsigned seed = 76;
static json_t *environment;

static const char *read_variable(const char *name)
{
    return json_get_str(environment, name, NULL);
}

static void set_environment(json_t *variables)
{
    json_decref(environment);
    environment = variables;
}

static char *random_text(const char *alphabet)
{
    size_t len = 1 + rand_r(&seed) % 12;
    char *text = xcalloc(len + 1, 1);
    for (size_t i = 0; i < len; i++)
        text[i] = alphabet[rand_r(&seed) % strlen(alphabet)];
    return text;
}

static struct slice slice_of(const char *text)
{
    return (struct slice){text, strlen(text)};
}

static void test_xml_text_round_trips_and_no_prefix_is_a_document(void **state)
{
    (void)state;
    for (int round = 0; round < ROUNDS; round++) {
        autofree char *key = random_text("ab<>&\"'/;#! ");
        autobuf struct buf document = BUF_INIT(BUF_DEFAULT_MAX);
        struct xml_element root;
        buf_add(&document,
                " <?xml v='1'?><R a=\">\"><O><Key>inner</Key><E/></O><!-- <Key> --><Key>");
        assert_int_equal(xml_escape(key, &document), 0);
        buf_add(&document, "</Key></R>");
        assert_true(xml_root(&document, "R", &root));
        autofree char *found = xml_text(&root, "Key");
        assert_string_equal(found, key);
        struct buf prefix = document;
        prefix.len = rand_r(&seed) % document.len;
        assert_false(xml_root(&prefix, "R", &root));
    }
}

static void test_xml_character_references(void **state)
{
    struct xml_element parent = {.content =
                                     slice_of("<K>&#34;&#xE9;&#x1F600;<![CDATA[&lt;]]>&x</K>")};
    autofree char *text = xml_text(&parent, "K");
    (void)state;
    assert_string_equal(text, "\"\u00e9\U0001F600&lt;&x");
}

static void test_commands_split_as_they_were_quoted(void **state)
{
    (void)state;
    for (int round = 0; round < ROUNDS; round++) {
        autofree char *first = random_text("a \t\"'\\$"), *second = random_text("a \"'\\#");
        autofree char *one = shell_word("%s", first), *two = shell_word("%s", second);
        autofree char *command = xasprintf(" %s\t%s ", one, two);
        autofree char **words = credentials_split_command(command);
        assert_string_equal(words[0], first);
        assert_string_equal(words[1], second);
        assert_null(words[2]);
    }
    assert_null(credentials_split_command("a \"b"));
}

static void test_file_values_survive_any_layout(void **state)
{
    static const char *const breaks[] = {"\n", "\r\n", " \n\n", "\n# note\n"};
    static const char *const signs[] = {"=", " = ", ": ", "\t=\t"};
    (void)state;
    for (int round = 0; round < ROUNDS; round++) {
        const char *end = breaks[rand_r(&seed) % 4], *sign = signs[rand_r(&seed) % 4];
        autofree char *value = random_text("aZ0/+=:");
        autofree char *text =
            xasprintf("%s[ profile  \"a b\" ]%ss3 =%s  region%s'inner'%sREGION%s%s ; note%s",
                      round % 2 ? "\xef\xbb\xbf" : "", end, end, sign, end, sign, value, end);
        autojson json_t *file = NULL;
        assert_int_equal(aws_file_parse(slice_of(text), &file, NULL), 0);
        assert_string_equal(profile_value(json_object_get(file, "profile a b"), "region"), value);
        assert_string_equal(profile_value(json_object_get(file, "profile a b"), "s3.region"),
                            "inner");
    }
}

static void test_errors_quote_no_input(void **state)
{
    static const char *const outputs[] = {
        "hunter2", "{\"Version\": 1, \"AccessKeyId\": \"hunter2\"}",
        "{\"Version\": 1, \"AccessKeyId\": \"hunter2\\r\\nX: y\", \"SecretAccessKey\": \"b\"}",
        "{\"Version\": 1, \"Expiration\": \"hunter2\"}"};
    struct credentials keys;
    struct err e;
    json_t *file;
    (void)state;
    for (size_t i = 0; i < COUNTOF(outputs); i++) {
        assert_int_equal(credentials_parse(slice_of(outputs[i]), &keys, &e), ERR_CONFIG);
        assert_null(strstr(e.msg, "hunter2"));
    }
    assert_int_equal(aws_file_parse(slice_of("[a]\nhunter2\n"), &file, &e), ERR_CONFIG);
    assert_non_null(strstr(e.msg, "line 2"));
    assert_null(strstr(e.msg, "hunter2"));
}

static struct profile profile_of(const char *config)
{
    autojson json_t *file = NULL;
    assert_int_equal(aws_file_parse(slice_of(config), &file, NULL), 0);
    return (struct profile){.name = xstrdup("default"),
                            .config = json_incref(json_object_get(file, "default")),
                            .services = json_incref(json_object_get(file, "services s"))};
}

static void assert_url(const char *config, const char *bucket, const char *expected)
{
    autoprofile struct profile p = profile_of(config);
    struct endpoint endpoint;
    const char *query[] = {"a", NULL, "b", "x/y+", "c", "", NULL};
    assert_int_equal(endpoint_load(&p, bucket, &endpoint, NULL), 0);
    autofree char *url = endpoint_url(&endpoint, bucket, "k/ =", query);
    autofree char *whole = xasprintf("%s/k/%%20%%3D?b=x%%2Fy%%2B&c=", expected);
    assert_string_equal(url, whole);
    endpoint_free(&endpoint);
}

static void test_endpoints(void **state)
{
    (void)state;
    assert_url("", "b", "https://b.s3.us-east-1.amazonaws.com");
    assert_url("[default]\nregion=cn-north-1", "a.b", "https://s3.cn-north-1.amazonaws.com.cn/a.b");
    assert_url("[default]\nendpoint_url=http://h:1/", "b", "http://h:1/b");
    assert_url("[default]\nendpoint_url=http://h\ns3=\n addressing_style=virtual", "b",
               "http://b.h");
    assert_url("[default]\nendpoint_url=http://h\n[services s]\ns3=\n endpoint_url=http://s", "b",
               "http://s/b");
    set_environment(json_pack("{s:s,s:s}", "AWS_ENDPOINT_URL", "http://all", "AWS_ENDPOINT_URL_S3",
                              "http://s3"));
    assert_url("[default]\nendpoint_url=http://h", "b", "http://s3/b");
    set_environment(json_pack("{s:s}", "AWS_ENDPOINT_URL", "https://id:hunter2@h"));
    struct endpoint endpoint;
    struct err e;
    assert_int_equal(endpoint_load(&(struct profile){0}, "b", &endpoint, &e), ERR_CONFIG);
    assert_null(strstr(e.msg, "hunter2"));
    set_environment(NULL);
}

static void test_order_of_keys(void **state)
{
    autoprofile struct profile p = profile_of(
        "[default]\naws_access_key_id=config\naws_secret_access_key=s\ncredential_process = echo "
        "'{\"Version\":1,\"AccessKeyId\":\"process\",\"SecretAccessKey\":\"s\","
        "\"Expiration\":\"1970-01-01T02:00:00+01:00\"}'");
    autocredentials struct credentials first = {0}, second = {0}, third = {0};
    struct err e;
    (void)state;
    assert_int_equal(credentials_load(&p, &first, NULL), 0);
    assert_string_equal(first.key_id, "process");
    assert_int_equal(first.expires_us, 3600000000);
    p.credentials =
        json_pack("{s:s,s:s}", "aws_access_key_id", "file", "aws_secret_access_key", "s");
    assert_int_equal(credentials_load(&p, &second, NULL), 0);
    assert_string_equal(second.key_id, "file");
    json_decref(p.config);
    p.config = json_pack("{s:s}", "role_arn", "arn");
    assert_int_equal(credentials_load(&p, &third, &e), ERR_CONFIG);
    assert_non_null(strstr(e.msg, "export-credentials"));
    set_environment(
        json_pack("{s:s,s:s}", "AWS_ACCESS_KEY_ID", "own", "AWS_SECRET_ACCESS_KEY", "s"));
    assert_int_equal(credentials_load(&p, &third, NULL), 0);
    assert_string_equal(third.key_id, "own");
    set_environment(NULL);
}

static int classify(int status, const char *body)
{
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    enum remedy remedy;
    buf_add(&text, "%s", body);
    return failure_of(&(struct httpc_response){.status = status, .body = text}, "Done|Key",
                      &(struct credentials){0}, &remedy, NULL);
}

static void test_only_the_servers_word_makes_an_object_absent_or_complete(void **state)
{
    (void)state;
    assert_int_equal(classify(404, "<Error><Code>NoSuchKey</Code></Error>"), ERR_NOT_FOUND);
    assert_int_equal(classify(404, "<Error><Code>NoSuchBucket</Code></Error>"), ERR_CONFIG);
    assert_int_equal(classify(404, "<html>Not Found</html>"), ERR_PROTOCOL);
    assert_int_equal(classify(200, "  \n<Done/>"), 0);
    assert_int_equal(classify(200, "  \n"), ERR_PROTOCOL);
    assert_int_equal(classify(200, " <Error><Code>InvalidPart</Code></Error>"), ERR_PROTOCOL);
    assert_int_equal(classify(507, ""), ERR_FULL);
}

static void test_a_result_is_known_by_its_name_or_its_children(void **state)
{
    (void)state;
    assert_int_equal(classify(200, "<Other><Key>k</Key></Other>"), 0);
    assert_int_equal(classify(200, "<s3:Other xmlns:s3='u'><s3:Key/></s3:Other>"), 0);
    assert_int_equal(classify(200, "<Other><Key>k</Key>"), ERR_PROTOCOL);
    assert_int_equal(classify(200, "<html><body>Sign in</body></html>"), ERR_PROTOCOL);
    assert_int_equal(classify(200, "<Error><Code> SlowDown </Code><Key/></Error>"), ERR_TIMEOUT);
}

static void test_the_servers_message_is_kept_without_keys(void **state)
{
    struct credentials keys = {(char *)"AKIA1", (char *)"hunter2", (char *)"token-of-a-session", 0};
    autobuf struct buf text = BUF_INIT(BUF_DEFAULT_MAX);
    enum remedy remedy;
    struct err e;
    (void)state;
    buf_add(&text,
            "<Error><Message>'AKIA1' lacks\n kms:Decrypt hunter2 token-of-a \033[2J \xff "
            "here %02000d</Message></Error>",
            0);
    struct httpc_response r = {.status = 403, .body = text};
    assert_int_equal(failure_of(&r, NULL, &keys, &remedy, &e), ERR_DENIED);
    assert_non_null(strstr(e.msg, "\"*** lacks kms:Decrypt *** *** *** *** here...\""));
    assert_non_null(strstr(e.msg, "encryption key"));
}

static void test_continuation_lines_defaults_and_the_older_token(void **state)
{
    autoprofile struct profile p =
        profile_of("[default]\nnote = one\n  two\nregion = own\n  aws_access_key_id = id\n"
                   "[DEFAULT]\nregion = any\naws_secret_access_key = s\naws_security_token = t\n"
                   "[services s]\ncredential_process = get\n  --role=arn:a\n\n  b\nlast = 1\n");
    autocredentials struct credentials keys = {0};
    (void)state;
    assert_string_equal(profile_value(p.config, "note"), "one two");
    assert_string_equal(profile_value(p.config, "region"), "own");
    assert_string_equal(profile_value(p.services, "credential_process"), "get --role=arn:a b");
    assert_int_equal(credentials_load(&p, &keys, NULL), 0);
    assert_string_equal(keys.token, "t");
}

/* The example "GET Object" of the S3 API's documentation. */
static void test_signature(void **state)
{
    const char *headers[] = {
        "x-amz-content-sha256: e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855",
        "Range:  bytes=0-9", NULL};
    struct httpc_signed q = {
        .request = {.method = "GET",
                    .url = "https://examplebucket.s3.amazonaws.com:443/test.txt",
                    .headers = headers},
        .service = "s3",
        .region = "us-east-1",
        .key_id = "id",
        .secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"};
    (void)state;
    struct sigv4 signature = sigv4_sign(&q, 1369353600000000);
    assert_string_equal(strrchr(signature.authorization, '=') + 1,
                        "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41");
    sigv4_free(&signature);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_xml_text_round_trips_and_no_prefix_is_a_document),
        cmocka_unit_test(test_xml_character_references),
        cmocka_unit_test(test_commands_split_as_they_were_quoted),
        cmocka_unit_test(test_file_values_survive_any_layout),
        cmocka_unit_test(test_errors_quote_no_input),
        cmocka_unit_test(test_endpoints),
        cmocka_unit_test(test_order_of_keys),
        cmocka_unit_test(test_only_the_servers_word_makes_an_object_absent_or_complete),
        cmocka_unit_test(test_a_result_is_known_by_its_name_or_its_children),
        cmocka_unit_test(test_the_servers_message_is_kept_without_keys),
        cmocka_unit_test(test_continuation_lines_defaults_and_the_older_token),
        cmocka_unit_test(test_signature),
    };
    sys.env = read_variable;
    return cmocka_run_group_tests(tests, NULL, NULL);
}
