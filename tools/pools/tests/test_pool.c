/* The pool's planner and parsers. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "device/nvme.h"
#include "pools/fabric/journal.h"
#include "pools/fabric/planner.h"
#include "pools/fabric/redfish_resource.h"

static struct pool_table table, other_table;
static struct pool_plan plan;
static struct pool_quota quota;
static struct err error;

/* Takes JSON with single quotes. */
static json_t *parse(const char *text)
{
    autofree char *copy = xstrdup(text);
    json_t *value = NULL;
    for (char *c = copy; (c = strchr(c, '\''));)
        *c = '"';
    assert_int_equal(json_parse(copy, strlen(copy), &value, NULL), 0);
    return value;
}

/* g0 to g3 are H200s on switch A; g4 and g5 are L40Ss on switch B, with the drive n6. */
static int reset_table(void **state)
{
    (void)state;
    memset(&table, 0, sizeof table);
    table.racks = 1;
    for (int i = 0; i < 7; i++) {
        autofree char *uri = xasprintf("/%c%d", i < 6 ? 'g' : 'n', i);
        struct pool_device *d = pool_table_add(&table, 0, uri);
        d->slot = i < 6 ? i + 1 : 0;
        d->block.kind = i < 6 ? BLOCK_GPU : BLOCK_NVME;
        d->block.state = BLOCK_FREE;
        d->block.reachable = true;
        pool_copy_text(d->block.identity, FABRIC_TEXT_SIZE, uri);
        pool_copy_text(d->block.model, FABRIC_TEXT_SIZE, i < 4 ? "NVIDIA H200" : "NVIDIA L40S");
        pool_copy_text(d->block.pcie_switch, FABRIC_TEXT_SIZE, i < 4 ? "A" : "B");
    }
    return pool_quota_parse("", &quota, NULL);
}

static int plan_request(const struct pool_request *request)
{
    other_table = table;
    int rc = pool_plan(&table, &quota, request, 1000, &plan, &error);
    assert_memory_equal(&other_table, &table, table.count * sizeof *table.devices);
    return rc;
}

static void commit_plan(void)
{
    for (size_t i = 0; i < table.count; i++) {
        bool leaves = plan.steps[i].action == POOL_STEP_DETACH;
        if (!plan.steps[i].action)
            continue;
        table.devices[i].claim = leaves ? (struct claim){0} : plan.steps[i].claim;
        table.devices[i].block.state = leaves ? BLOCK_FREE : BLOCK_ATTACHED;
    }
}

/* `expected` is a part of the error, or has a character for each device: Attach, Move, Update,
 * Detach or "." for no step. */
static void check(const char *user, const char *text, const char *expected)
{
    autojson json_t *message = parse(text);
    struct pool_caller caller = {.is_admin = !strcmp(user, "root")};
    struct pool_request request;
    char steps[16] = "";
    pool_copy_text(caller.user, sizeof caller.user, user);
    if (pool_request_parse(message, &caller, &request, &error) < 0 || plan_request(&request) < 0) {
        if (!strstr(error.msg, expected))
            fail_msg("%s: %s", text, error.msg);
        return;
    }
    for (size_t i = 0; i < table.count; i++)
        steps[i] = ".AMUD"[plan.steps[i].action];
    assert_string_equal(steps, expected);
    commit_plan();
}

static void test_topology_and_model(void **state)
{
    (void)state;
    check("ada", "{'verb':'compose','name':'a','gpu':5,'same':'switch'}", "fits is gpu=5");
    check("ada", "{'verb':'compose','name':'a','gpu':9,'same':'zone'}", "fits is gpu=6 same=zone");
    check("ada", "{'verb':'compose','name':'a','gpu':3,'model':'l40'}", "fits is gpu=3");
    check("ada", "{'verb':'compose','name':'a','gpu':1}", "....A.."); /* the best fit */
    check("ada", "{'verb':'attach','name':'a','gpu':2,'same':'switch'}", "fits is gpu=2 same=zone");
    check("ada", "{'verb':'attach','name':'a','gpu':1,'nvme':1,'ttl':'1h'}", "....UAA");
    check("bob", "{'verb':'compose','name':'b','gpu':2,'model':'h200'}", "AA.....");
    check("bob", "{'verb':'compose','name':'b','gpu':1}", "exists already");
    check("ada", "{'verb':'detach','name':'a','gpu':1}", ".....D.");
    check("ada", "{'verb':'detach','name':'a','gpu':2}", "fewer such devices");
    check("ada", "{'verb':'detach','name':'a','devices':['g0']}", "not a part of a");
}

static void test_owners_and_quotas(void **state)
{
    (void)state;
    assert_int_equal(pool_quota_parse("GPU=2, nvme=0", &quota, NULL), 0);
    pool_copy_text(table.devices[0].owner, POOL_NAME_SIZE, "ada");
    check("bob", "{'verb':'compose','name':'b','gpu':1,'nvme':1}", "exceed your quota");
    check("bob", "{'verb':'compose','name':'b','gpu':1,'model':'H200'}", ".A.....");
    check("bob", "{'verb':'attach','name':'b','devices':['g0','g2']}", "quota of gpu=2");
    check("bob", "{'verb':'attach','name':'b','devices':['g0']}", "A......");
    check("eve", "{'verb':'compose','name':'automatic','gpu':1}", "reserved");
    check("root", "{'verb':'compose','name':'automatic','gpu':3}", "..AAA..");
    check("ada", "{'verb':'compose','name':'a','gpu':3}", "M.M..A.");
    check("ada", "{'verb':'free','name':'b'}", "belongs to bob");
    check("root", "{'verb':'free','name':'b'}", ".D.....");
    table.devices[3].claim = (struct claim){.phase = CLAIM_RELEASING, .user = "eve"};
    check("eve", "{'verb':'compose','name':'e','gpu':1}", "...M...");
}

static void test_snapshots(void **state)
{
    (void)state;
#define APPLY(entries) "{'verb':'apply','snapshot':{'version':1,'compositions':[" entries "]}}"
    check("ada", APPLY("{'name':'a','devices':['g0','g1']},{'name':'b','devices':['g2']}"),
          "AAA....");
    check("ada", APPLY("{'name':'a','devices':['g2','g1']},{'name':'b','devices':['g0']}"),
          "M.M....");
    check("ada", APPLY("{'name':'a','devices':['g3']}"), ".DDA...");
    check("ada", APPLY("{'name':'a','devices':['g4']},{'name':'c','devices':['g4']}"), "twice");
    check("ada", APPLY("{'name':'a','devices':['g4']},{'name':'a','devices':['g5']}"), "twice");
    check("ada", APPLY("{'name':'a','devices':[]}"), "composition 1 of the snapshot");
    check("bob", APPLY("{'name':'c','user':'ada','devices':['g5']}"), ".....A.");
    assert_string_equal(table.devices[5].claim.user, "bob");
}

static uint32_t draw(uint32_t *seed, uint32_t bound)
{
    *seed = *seed * 1664525 + 1013904223;
    return (*seed >> 16) % bound;
}

static int count_devices(const char *user)
{
    int count = 0;
    for (size_t i = 0; i < 6; i++)
        count +=
            !strcmp(table.devices[i].claim.user, user) && strcmp(table.devices[i].owner, user) != 0;
    return count;
}

/* Plans meet their requests and the quota, and the nearest request always fits. */
static void test_random_requests(void **state)
{
    static const char *const users[] = {"ada", "bob", "eve"}, *const models[] = {"", "H2", "L4"};
    uint32_t seed = 1;
    int suggestions = 0;
    (void)state;
    quota.most[BLOCK_GPU] = 3;
    pool_copy_text(table.devices[3].owner, POOL_NAME_SIZE, "ada");
    for (int round = 0; round < 500; round++) {
        const char *user = users[draw(&seed, 3)];
        struct pool_request r = {.name = user, .selector.model = models[draw(&seed, 3)]};
        r.verb = pool_table_composition(&table, user) ? POOL_FREE : POOL_COMPOSE;
        r.selector.count[BLOCK_GPU] = 1 + (int)draw(&seed, 5);
        r.selector.count[BLOCK_NVME] = (int)draw(&seed, 2);
        r.selector.same = (enum pool_scope)draw(&seed, 3);
        pool_copy_text(r.caller.user, POOL_NAME_SIZE, user);
        if (plan_request(&r) < 0) {
            assert_int_equal(error.code, ERR_LIMIT);
            r.selector = plan.nearest;
            suggestions++;
            assert_int_equal(plan_request(&r), 0);
        }
        commit_plan();
        const struct block *first = NULL;
        for (size_t i = 0; i < table.count; i++) {
            const struct block *b = &table.devices[i].block;
            if (!pool_device_in(&table.devices[i], user))
                continue;
            first = first ? first : b;
            r.selector.count[b->kind]--;
            assert_true(b->kind != BLOCK_GPU || strstr(b->model, r.selector.model));
            assert_true(r.selector.same != SCOPE_SWITCH || *b->pcie_switch == *first->pcie_switch);
        }
        assert_true(r.verb == POOL_FREE ? !first : !r.selector.count[0] && !r.selector.count[1]);
        assert_true(count_devices(user) <= 3);
    }
    assert_true(suggestions > 50);
}

static void test_invalid_input(void **state)
{
    json_t *owners = NULL;
    (void)state;
    check("ada", "{'verb':'compose','name':'a','gpu':1.5}", "whole number");
    check("ada", "{'verb':'compose','name':'a','gpu':'2'}", "whole number");
    check("ada", "{'verb':'compose','name':'a','gpu':1,'ttl':-1}", "duration");
    check("ada", "{'verb':'compose','name':'a','gpu':1,'same':'rack'}", "switch or zone");
    check("ada", "{'verb':'compose','name':7,'gpu':1}", "needs a name");
    check("ada", "[]", "expected list");
    assert_int_equal(pool_quota_parse("gpu", &quota, NULL), ERR_CONFIG);
    assert_int_equal(pool_owners_parse("ada: g0 bob: g1", &owners, NULL), ERR_CONFIG);
    assert_int_equal(pool_owners_parse("ada: g0; bob: g0", &owners, NULL), ERR_CONFIG);
    assert_int_equal(pool_owners_parse(" ada : g0, g1;bob:g2; ", &owners, NULL), 0);
    assert_string_equal(json_get_str(owners, "g1", ""), "ada");
    json_decref(owners);
}

static void test_journal_round_trip(void **state)
{
    static const char *const urls[] = {"one"}, *const others[] = {"two"};
    (void)state;
    check("ada", "{'verb':'compose','name':'a','gpu':1,'nvme':1,'ttl':60}", "....A.A");
    autojson json_t *journal = pool_journal_encode(&table, urls);
    other_table.count = 0;
    assert_int_equal(pool_journal_decode(journal, urls, &other_table, NULL), 0);
    assert_string_equal(other_table.devices[6].claim.user, "ada");
    assert_int_equal(other_table.devices[4].claim.expires_us, 60001000);
    autojson json_t *again = pool_journal_encode(&other_table, urls);
    assert_true(json_equal(journal, again));
    assert_int_equal(pool_journal_decode(journal, others, &other_table, NULL), ERR_CONFIG);

    /* An earlier release's journal has no such field. */
    json_foreach_item(entry, json_object_get(journal, "devices"))
        assert_int_equal(json_object_del(entry, "last_user"), 0);
    assert_int_equal(pool_journal_decode(journal, urls, &other_table, NULL), 0);
    assert_string_equal(other_table.devices[6].last_user, "ada");
    assert_string_equal(other_table.devices[4].last_user, "");
}

static void test_redfish_resources(void **state)
{
    static const struct {
        const char *status, *system;
        enum block_state state;
    } cases[] = {{"{'CompositionState':'Unused'}", "", BLOCK_FREE},
                 {"{'CompositionState':'Unused','Reserved':true}", "", BLOCK_ELSEWHERE},
                 {"{'CompositionState':'Composed'}", "{'@odata.id':'/s/'}", BLOCK_ATTACHED},
                 {"{'CompositionState':'Composed'}", "{'@odata.id':'/s2'}", BLOCK_ELSEWHERE},
                 {"{'CompositionState':'Failed'}", "{'@odata.id':'/s'}", BLOCK_PARTIAL},
                 {"{'CompositionState':'VendorState'}", "", BLOCK_UNAVAILABLE},
                 {"{'CompositionState':null}", "", BLOCK_UNKNOWN}};
    autojson json_t *system = parse("{'@odata.id':'/s','Id':'1','HostName':'h1.lab'}");
    autojson json_t *gpu = parse("{'ProcessorType':'GPU','Model':'a\\u001bb',"
                                 "'UUID':'ABCDEF00-1111-2222-3333-444444444444'}");
    struct block b;
    (void)state;
    for (size_t i = 0; i < COUNTOF(cases); i++) {
        autofree char *text =
            xasprintf("{'@odata.id':'/b','CompositionStatus':%s,'Links':{'ComputerSystems':[%s]}}",
                      cases[i].status, cases[i].system);
        autojson json_t *block = parse(text);
        assert_true(redfish_read_block(block, gpu, system, NULL, &b));
        assert_int_equal(b.state, cases[i].state);
    }
    assert_string_equal(b.identity, "GPU-abcdef00-1111-2222-3333-444444444444");
    assert_string_equal(b.model, "a?b");
    assert_true(redfish_system_matches(system, "H1") &&
                !redfish_system_matches(system, "h1.other"));
    assert_string_equal(redfish_local_path("https://f", "https://f/x"), "/x");
    assert_null(redfish_local_path("https://f", "https://f.example/x"));
    assert_null(redfish_local_path("https://f", "/x\r\nHeader: 1"));
}

static void test_drive_is_found_by_serial(void **state)
{
    char root[] = "/tmp/reitos-nvme-XXXXXX";
    struct fs_root tmp;
    (void)state;
    assert_non_null(mkdtemp(root));
    autofree char *folder = xasprintf("%s/sys/block/nvme1n1/device", root);
    autofree char *serial = xasprintf("%s/serial", folder);
    autofree char *node = xasprintf("%s/dev/nvme1n1", root);
    assert_int_equal(fs_mkdirs(folder, 0700, NULL) | fs_mkdirs(node, 0700, NULL), 0);
    assert_int_equal(fs_write_path(serial, "S12   \n", 7, 0600, NULL), 0);
    autofree char *found = nvme_find(root, "S12");
    assert_string_equal(found, node);
    assert_null(nvme_find(root, "S1"));
    assert_false(nvme_in_use(root, "S12"));
    autofree char *listed = nvme_list(root), *arrived = nvme_find_new(root, "\nS1\nS123\n");
    assert_string_equal(arrived, "S12");
    assert_null(nvme_find_new(root, listed));
    assert_int_equal(fs_root_open("/tmp", &tmp, NULL), 0);
    assert_int_equal(fs_remove_tree(&tmp, root + strlen("/tmp/"), NULL), 0);
    fs_root_close(&tmp);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(test_topology_and_model, reset_table),
        cmocka_unit_test_setup(test_owners_and_quotas, reset_table),
        cmocka_unit_test_setup(test_snapshots, reset_table),
        cmocka_unit_test_setup(test_random_requests, reset_table),
        cmocka_unit_test_setup(test_invalid_input, reset_table),
        cmocka_unit_test_setup(test_journal_round_trip, reset_table),
        cmocka_unit_test(test_redfish_resources),
        cmocka_unit_test(test_drive_is_found_by_serial),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
