/* The settings of a simulation, parsed from text. Owns no memory. Any thread. */
#ifndef LES_MODEL_CONFIG_H
#define LES_MODEL_CONFIG_H

#include <base/err.h>
#include <stdbool.h>

#define LES_CONFIG_TEXT 1024

enum les_flux { FLUX_RUSANOV, FLUX_CENTRAL, FLUX_ROE, FLUX_HLLC };
enum les_closure { CLOSURE_NONE, CLOSURE_SMAGORINSKY, CLOSURE_VREMAN };
enum les_scheme { SCHEME_LSRK54, SCHEME_LSRK144 };
enum les_isa { ISA_AUTO, ISA_SCALAR, ISA_SIMD128, ISA_AVX2, ISA_AVX512 };
enum les_perturbation { PERTURB_THETA, PERTURB_EXNER, PERTURB_TEMPERATURE };

struct les_config {
    const struct les_case *problem;
    int dim;                                 /* 2 or 3; axis dim - 1 is vertical */
    int elements[3];                         /* along each of the first `dim` axes */
    double size[3];                          /* m, likewise */
    int flux, closure, scheme, perturbation; /* values of the enumerations above */
    int moist, filter_order, seed;
    double viscosity;       /* m2/s */
    double mountain_height; /* m */
    double dt, cfl;         /* 0: automatic */
    int isa, threads;       /* these two do not affect the result */
};

/* `settings` holds alternating names and values, and ends with NULL. Errors: ERR_INVALID. */
int les_config_parse(const char *case_name, const char *const *settings, struct les_config *ret,
                     struct err *e) WARN_UNUSED;
/* Writes a "name=value" line for each setting that affects the result. */
void les_config_format(const struct les_config *config, char text[LES_CONFIG_TEXT]);
/* Compares two such texts. ERR_CONFLICT names the first difference. */
int les_config_compare(const char *saved, const char *current, struct err *e) WARN_UNUSED;

/* Parse the value of the option `name`. Bounds are inclusive. Errors: ERR_INVALID. */
int les_parse_number(const char *name, const char *text, double min, double max, double *ret,
                     struct err *e) WARN_UNUSED;
int les_parse_integer(const char *name, const char *text, int min, int max, int *ret,
                      struct err *e) WARN_UNUSED;

#endif
