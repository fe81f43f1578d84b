#include "cli/runner/scalar.h"

#include <errno.h>
#include <math.h>
#include <regex.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/conf.h"

enum pattern {
    PY_INT,
    PY_FLOAT,
    YAML_INT,
    YAML_RADIX,
    YAML_BASE60,
    YAML_FLOAT,
    EXPONENT,
    PATTERNS
};

#define DIGITS "[0-9](_?[0-9])*"
#define BLANKS "[[:space:]]*"

static int matches_pattern(enum pattern which, const char *text)
{
    static const char *const sources[PATTERNS] = {
        [PY_INT] = "^" BLANKS "[-+]?" DIGITS BLANKS "$",
        [PY_FLOAT] = "^" BLANKS "[-+]?((" DIGITS "\\.?|(" DIGITS ")?\\." DIGITS ")(e[-+]?" DIGITS
                     ")?|inf|infinity|nan)" BLANKS "$",
        [YAML_INT] = "^[-+]?(0|[1-9][0-9_]*)$",
        [YAML_RADIX] = "^[-+]?0(b[01_]+|[0-7_]+|x[0-9a-fA-F_]+)$",
        [YAML_BASE60] =
            "^[-+]?([1-9][0-9_]*(:[0-5]?[0-9])+|[0-9][0-9_]*(:[0-5]?[0-9])+\\.[0-9_]*)$",
        [YAML_FLOAT] = "^([-+]?[0-9][0-9_]*\\.[0-9_]*|\\.[0-9][0-9_]*)([eE][-+][0-9]+)?$",
        [EXPONENT] = "^[-+]?[0-9]+(\\.[0-9]*)?[eE][-+]?[0-9]+$",
    };
    static regex_t compiled[PATTERNS];
    static int ready[PATTERNS];
    int flags = REG_EXTENDED | REG_NOSUB | (which == PY_FLOAT ? REG_ICASE : 0);
    if (!ready[which] && regcomp(&compiled[which], sources[which], flags) != 0)
        abort(); /* the patterns are constant, so only an allocation can fail */
    ready[which] = 1;
    return regexec(&compiled[which], text, 0, NULL, 0) == 0;
}

/* Drops the characters that do not affect a number's value. The caller frees the result. */
static char *strip_separators(const char *text)
{
    char *digits = xstrdup(text), *to = digits;
    for (; *text; text++)
        if (!strchr("+_ \t\r\n\f\v", *text))
            *to++ = *text;
    *to = '\0';
    return digits;
}

static json_t *parse_json_number(const char *text)
{
    json_t *value;
    return json_parse_lenient(text, strlen(text), &value, NULL) < 0 ? NULL : value;
}

static json_t *make_float(double value)
{
    if (isfinite(value))
        return json_real(value);
    return parse_json_number(isnan(value) ? "NaN" : value < 0 ? "-Infinity" : "Infinity");
}

static json_t *parse_decimal(const char *digits)
{
    const char *p = digits + (*digits == '-');
    while (p[0] == '0' && p[1])
        p++;
    autofree char *text = xasprintf("%s%s", *digits == '-' ? "-" : "", p);
    return parse_json_number(text);
}

static json_t *parse_radix(const char *digits, const char **warning)
{
    const char *p = digits + (*digits == '-');
    errno = 0;
    unsigned long long value = p[1] == 'b' ? strtoull(p + 2, NULL, 2) : strtoull(p, NULL, 0);
    if (errno)
        return NULL;
    if (p[1] != 'b' && p[1] != 'x')
        *warning = "is an octal number in YAML; quote it to pass a string";
    autofree char *text = xasprintf("%s%llu", p == digits ? "" : "-", value);
    return parse_json_number(text);
}

static json_t *parse_base60(const char *digits)
{
    int negative = *digits == '-';
    char *end;
    long double value = strtold(digits + negative, &end);
    while (*end == ':')
        value = value * 60 + strtold(end + 1, &end);
    if (negative)
        value = -value;
    if (strchr(digits, '.'))
        return make_float((double)value);
    return fabsl(value) < 0x1p63L ? json_integer((json_int_t)value) : NULL;
}

json_t *scalar_from_argument(const char *text)
{
    autofree char *digits = strip_separators(text);
    if (conf_word("True|False", text))
        return json_boolean(*text == 'T');
    if (!strcmp(text, "None"))
        return json_null();
    if (matches_pattern(PY_INT, text))
        return parse_decimal(digits);
    if (matches_pattern(PY_FLOAT, text))
        return make_float(strtod(digits, NULL));
    return json_string(text);
}

json_t *scalar_from_yaml(const char *text, const char **warning)
{
    autofree char *digits = strip_separators(text);
    if (!*text || conf_word("~|null|Null|NULL", text))
        return json_null();
    if (conf_word("true|True|TRUE|yes|Yes|YES|on|On|ON", text))
        return json_true();
    if (conf_word("false|False|FALSE|no|No|NO|off|Off|OFF", text))
        return json_false();
    if (conf_word(".nan|.NaN|.NAN", text))
        return make_float(NAN);
    if (conf_word(".inf|.Inf|.INF", text + (*text == '-' || *text == '+')))
        return make_float(*text == '-' ? -INFINITY : INFINITY);
    if (matches_pattern(YAML_INT, text))
        return parse_decimal(digits);
    if (matches_pattern(YAML_FLOAT, text))
        return make_float(strtod(digits, NULL));
    if (matches_pattern(YAML_RADIX, text))
        return parse_radix(digits, warning);
    if (matches_pattern(YAML_BASE60, text)) {
        *warning = "is a base-60 number in YAML; quote it to pass a string";
        return parse_base60(digits);
    }
    if (matches_pattern(EXPONENT, text))
        *warning = "is a string in YAML; a number needs a dot and a signed exponent, as in 1.0e-3";
    return json_string(text);
}
