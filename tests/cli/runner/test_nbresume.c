/* Where a run can go on, from notebooks and versions alone. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <string.h>

#include "base/alloc.h"
#include "cli/runner/nbresume.h"
#include "cli/runner/resume_plan.h"

static json_t *parse(const char *text)
{
    json_t *v = NULL;
    autofree char *copy = xstrdup(text);
    for (char *p = copy; *p; p++)
        *p = *p == '\'' ? '"' : *p;
    assert_int_equal(json_parse(copy, strlen(copy), &v, NULL), 0);
    return v;
}

#define CODE(source, more) "{'cell_type':'code','source':'" source "','metadata':{}" more "}"
#define NOTEBOOK(cells) "{'metadata':{},'cells':[" cells "]}"
#define ABC \
    CODE("a", "") "," CODE("  ", "") "," CODE("b", "") ",{'cell_type':'markdown'}," CODE("c", "")

static size_t same(const char *a, const char *b, int done)
{
    autojson json_t *notebook = parse(a), *old = parse(b);
    nbresume_mark(old, (size_t)done);
    return nbresume_same(notebook, old, 0);
}

static void test_same(void **state)
{
    (void)state;
    assert_int_equal(same(NOTEBOOK(ABC), NOTEBOOK(ABC), 3), 3);
    assert_int_equal(same(NOTEBOOK(ABC), NOTEBOOK(ABC), 2), 2);
    assert_int_equal(same(NOTEBOOK(ABC), NOTEBOOK(CODE("a", "") "," CODE("c", "")), 2), 1);
    assert_int_equal(same(NOTEBOOK(CODE("a", "")), NOTEBOOK(ABC), 3), 1);
    assert_int_equal(same(NOTEBOOK(""), NOTEBOOK(ABC), 3), 0);
    autojson json_t *notebook = parse(NOTEBOOK(ABC));
    assert_int_equal(nbresume_same(notebook, NULL, 0), 0);
    assert_int_equal(nbresume_same(notebook, notebook, 0), 0); /* no run has written it */
    assert_int_equal(nbresume_count(notebook), 3);
}

#define V(n, parent, count, source, more)                                                   \
    "{'version':" #n ",'parent':" #parent ",'execution_count':" #count ",'source':'" source \
    "','kind':'cell','status':'ok'" more "}"

static uint64_t best(const char *versions, size_t most, int allow, size_t *n)
{
    autojson json_t *notebook = parse(NOTEBOOK(ABC));
    autofree char *text = xasprintf("[%s]", versions);
    autojson json_t *list = parse(text);
    return nbresume_version(notebook, list, most, allow, n);
}

static void test_version(void **state)
{
    static const char line[] =
        V(1, null, 1, "a", "") "," V(2, 1, 2, "b", "") "," V(3, 2, 3, "c", "");
    size_t n;
    (void)state;
    assert_int_equal(best(line, 3, 0, &n), 3);
    assert_int_equal(n, 3);
    assert_int_equal(best(line, 2, 0, &n), 2);
    assert_int_equal(best("", 3, 0, &n), 0);
    assert_int_equal(n, 0);
    /* the newest of equal ones; a cell without a version of its own */
    assert_int_equal(best(V(1, null, 1, "a", "") "," V(4, null, 1, "a", ""), 3, 0, &n), 4);
    assert_int_equal(best(V(1, null, 1, "a", "") "," V(2, 1, 3, "c", ""), 3, 0, &n), 2);
    assert_int_equal(n, 3);
    /* another cell before it, a parent that is gone, a cell that ran out of order */
    assert_int_equal(best(V(1, null, 1, "x", "") "," V(2, 1, 2, "b", ""), 3, 0, &n), 0);
    assert_int_equal(best(V(2, 1, 2, "b", ""), 3, 0, &n), 0);
    assert_int_equal(best(V(1, null, 3, "c", "") "," V(2, 1, 2, "b", ""), 1, 0, &n), 0);
    assert_int_equal(best(V(1, null, 9, "a", ""), 9, 0, &n), 0);
}

static void test_failed(void **state)
{
    static const char line[] =
        V(1, null, 1, "a", "") ",{'version':2,'parent':1,'execution_count':2,"
                               "'source':'b','kind':'cell','status':'error'}";
    static const char middle[] =
        "{'version':1,'execution_count':1,'source':'a','kind':'savepoint','status':'running'}," V(
            2, 1, 1, "a", "");
    /* what threads have changed afterwards is a version of its own, which says "ok" */
    autofree char *idle =
        xasprintf("%s,{'version':%d,'parent':%d,'execution_count':%d,'source':'%s',"
                  "'kind':'idle','status':'ok'}",
                  line, 3, 2, 2, "b");
    autofree char *good =
        xasprintf("%s,{'version':%d,'parent':%d,'execution_count':%d,'source':'%s',"
                  "'kind':'idle','status':'ok'}",
                  line, 3, 1, 1, "a");
    size_t n;
    (void)state;
    assert_int_equal(best(idle, 3, 0, &n), 1);
    assert_int_equal(best(good, 3, 0, &n), 3);
    assert_int_equal(n, 1);
    assert_int_equal(best(line, 3, 0, &n), 1);
    assert_int_equal(best(line, 3, 1, &n), 2);
    assert_int_equal(best(middle, 3, 0, &n), 2);
}

#define AUTOSAVE(n, parent, source, resumable)                                     \
    "{'version':" #n ",'parent':" #parent ",'execution_count':2,'source':'" source \
    "','kind':'savepoint','status':'running','autosave':{'resumable':" #resumable "}}"

/* For the second cell, after versions 1 and 2 of the first; 3 was found while idle after 1. */
static uint64_t autosave(const char *more, uint64_t version)
{
    static const char before[] = V(1, null, 1, "a", "") "," V(
        2, null, 1, "a",
        "") ",{'version':3,'parent':1,'execution_count':1,'source':'a','kind':'idle'}";
    autojson json_t *notebook = parse(NOTEBOOK(ABC));
    autofree char *text = xasprintf("[%s,%s]", before, more);
    autojson json_t *list = parse(text);
    return nbresume_autosave(notebook, list, 1, version, false);
}

static void test_autosave(void **state)
{
    (void)state;
    assert_int_equal(autosave(AUTOSAVE(4, 1, "b", true), 1), 4);
    assert_int_equal(autosave(AUTOSAVE(4, 1, "b", true), 3), 4);
    assert_int_equal(autosave(AUTOSAVE(4, 1, "b", true) "," AUTOSAVE(5, 1, "b", false), 1), 4);
    assert_int_equal(autosave(V(4, 1, 2, "b", "") "," AUTOSAVE(5, 4, "b", true), 1), 5);
    /* of another run, and of a cell that was edited since */
    assert_int_equal(autosave(AUTOSAVE(4, 1, "b", true), 2), 0);
    assert_int_equal(autosave(AUTOSAVE(4, 1, "x", true), 1), 0);
}

static void test_take(void **state)
{
    autojson json_t *notebook = parse(NOTEBOOK(ABC));
    autojson json_t *old = parse(NOTEBOOK(CODE("a", ",'outputs':[1],'execution_count':1") "," CODE(
        "b", ",'outputs':[2],'execution_count':2")));
    (void)state;
    nbresume_take(notebook, old, 1);
    const json_t *cells = json_object_get(notebook, "cells");
    assert_int_equal(json_get_int(json_array_get(cells, 0), "execution_count", 0), 1);
    assert_null(json_object_get(json_array_get(cells, 2), "outputs"));
}

static void test_only_defines(void **state)
{
    (void)state;
    assert_true(resume_plan_only_defines("import a\n\n# x; y\n@b\ndef f(\n  x\n):\n  g(); h()\n"));
    assert_true(resume_plan_only_defines("class A:\n\tx = 1"));
    assert_false(resume_plan_only_defines("def f(): pass\nf()"));
    assert_false(resume_plan_only_defines("import a; a.seed(1)"));
    assert_false(resume_plan_only_defines("default = 1"));
    assert_false(resume_plan_only_defines("  x = 1"));
    assert_false(resume_plan_only_defines("\n  x = 1"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_same),     cmocka_unit_test(test_only_defines),
        cmocka_unit_test(test_version),  cmocka_unit_test(test_failed),
        cmocka_unit_test(test_autosave), cmocka_unit_test(test_take)};
    json_setup();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
