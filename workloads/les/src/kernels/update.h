/* Third pass: adds the face fluxes to the tendency, advances the state and filters it. */
#ifndef LES_KERNELS_UPDATE_H
#define LES_KERNELS_UPDATE_H

#include "kernels/layout.h"

static inline void update_block(const struct les_storage *s, int block, double seconds)
{
    vec *tendency = node_fields(&s->tendency, VARIABLES, block, 0);
    UNROLLED (face, FACES) {
        int lower = face % 2 ? -1 : s->neighbors[block * FACES + face].block;
        const vec *flux = lower >= 0 ? face_fields(&s->face_flux, lower, face + 1, 0)
                                     : face_fields(&s->face_flux, block, face, 0);
        double lift = (face % 2 ? -1 : 1) * s->derivative[face / 2].lift;
        for (int i = 0; i < FACE_NODES; i++) {
            vec *target = tendency + les_face_node(face, i) * VARIABLES;
            UNROLLED (v, VARIABLES)
                target[v] += lift * flux[i * VARIABLES + v];
        }
    }
    struct flow *flow = block_flow(s, block);
    for (int node = 0; node < NODES; node++) {
        vec step = vec_of(seconds);
        if (s->metric.data)
            step /= node_metric(s, block, node)[METRIC_STRETCH];
        UNROLLED (v, VARIABLES)
            flow[node].state[v] += step * tendency[node * VARIABLES + v];
    }
}

/* Filters the departure from the background. Weighting by the stretch preserves integrals. */
INLINE void filter_line(const struct les_storage *s, int block, int first, int stride)
{
    struct flow *flow = block_flow(s, block) + first;
    const vec *background = node_fields(&s->background, VARIABLES, block, first);
    vec weight[POINTS], inverse[POINTS], departure[POINTS];
    UNROLLED (i, POINTS) {
        weight[i] =
            s->metric.data ? node_metric(s, block, first + i * stride)[METRIC_STRETCH] : vec_of(1);
        inverse[i] = 1 / weight[i];
    }
    for (int v = 0; v < VARIABLES; v++) {
        UNROLLED (i, POINTS)
            departure[i] =
                weight[i] * (flow[i * stride].state[v] - background[i * stride * VARIABLES + v]);
        UNROLLED (i, POINTS) {
            vec removed = s->filter[i][DEGREE] * departure[DEGREE];
            UNROLLED (j, DEGREE)
                removed += s->filter[i][j] * departure[j];
            flow[i * stride].state[v] -= removed * inverse[i];
        }
    }
}

static inline void filter_block(const struct les_storage *s, int block)
{
    for (int axis = 0; axis < DIM; axis++)
        for (int line = 0; line < FACE_NODES; line++)
            filter_line(s, block, les_face_node(2 * axis, line), les_stride(axis));
}

#endif
