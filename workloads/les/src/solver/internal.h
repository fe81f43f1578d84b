/* The solver object, shared by the files that implement les.h. */
#ifndef LES_SOLVER_INTERNAL_H
#define LES_SOLVER_INTERNAL_H

#include "solver/halo.h"
#include "solver/les.h"

/* The earliest invalid node on this rank. Doubles, so that comm.minimum() applies. */
struct les_failure {
    double stage; /* counted from step 0; infinite if there is no failure */
    double node;  /* global node number */
};

struct les {
    struct les_config config;
    struct les_info info;
    const struct les_comm *comm;
    const struct les_kernels *kernels;
    struct les_mesh mesh;
    struct les_halo halo;
    struct les_storage storage;
    struct les_failure failure;
    double *arena; /* holds the arrays of `storage` */
    double *part;  /* scratch, as large as this rank's state */
    double *whole; /* scratch on rank 0, one value per node of the whole mesh */
    double initial_mass, initial_energy;
};

/* All three are collective. */
int les_derive_all(struct les *les, struct err *e) WARN_UNUSED;
int les_choose_time_step(struct les *les, struct err *e) WARN_UNUSED;
void les_record_initial_totals(struct les *les);

#endif
