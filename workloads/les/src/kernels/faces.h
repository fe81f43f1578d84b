/* Second pass: numerical fluxes. A face between aligned blocks is computed once, by the lower
 * block. Otherwise both sides compute it from the same operands in the same order. */
#ifndef LES_KERNELS_FACES_H
#define LES_KERNELS_FACES_H

#include "kernels/neighbor.h"
#include "kernels/riemann.h"

INLINE void rotate_vector(vec cosine, vec sine, vec vector[DIM])
{
    vec along = cosine * vector[0] + sine * vector[UP];
    vector[UP] = cosine * vector[UP] - sine * vector[0];
    vector[0] = along;
}

/* Solves the Riemann problem in the frame of a face that follows the terrain. */
INLINE void sloping_flux(int kind, const struct flow *l, const struct flow *r, vec slope,
                         vec background_pressure, vec flux[VARIABLES])
{
    vec area = vec_sqrt(1 + slope * slope), cosine = 1 / area, sine = slope * cosine;
    struct flow sides[2] = {*l, *r};
    UNROLLED (i, 2) {
        rotate_vector(cosine, sine, sides[i].state + MOMENTUM);
        rotate_vector(cosine, sine, sides[i].specific);
    }
    numerical_flux(kind, &sides[0], &sides[1], UP, flux);
    flux[MOMENTUM + UP] -= background_pressure;
    rotate_vector(cosine, -sine, flux + MOMENTUM);
    UNROLLED (v, VARIABLES)
        flux[v] *= area;
}

INLINE void surface_flux(const struct les_surface *surface, const struct flow *f,
                         vec flux[VARIABLES])
{
    vec speed_squared = vec_of(1e-12); /* keeps the direction finite in calm air */
    UNROLLED (d, UP)
        speed_squared += f->specific[d] * f->specific[d];
    vec drag = surface->friction_velocity * surface->friction_velocity * f->state[DENSITY] /
               vec_sqrt(speed_squared);
    UNROLLED (d, UP)
        flux[MOMENTUM + d] = -drag * f->specific[d];
    flux[ENERGY] = vec_of(surface->energy_flux);
#if MOIST
    flux[DENSITY] = flux[WATER] = vec_of(surface->water_flux);
#endif
}

INLINE void add_face_diffusion(const struct les_storage *s, int block, int face, int i,
                               const struct flow *f, vec flux[VARIABLES])
{
    const struct les_neighbors *across = &s->neighbors[block * FACES + face];
    const vec *own = face_fields(&s->diffusion, block, face, i);
    if (across->block >= 0) {
        const vec *other = face_fields(&s->diffusion, across->block, face ^ 1, i);
        UNROLLED (v, VARIABLES)
            flux[v] += 0.5 * (own[v] + other[v]);
        return;
    }
    vec other[VARIABLES], at_wall[VARIABLES] = {0};
    gather_lanes(across, face_fields(&s->diffusion, 0, face ^ 1, i), FACES * FACE_NODES * VARIABLES,
                 own, VARIABLES, other);
    if (face == 2 * UP && s->config->problem->surface.friction_velocity > 0)
        surface_flux(&s->config->problem->surface, f, at_wall);
    mask wall = wall_lanes(across);
    UNROLLED (v, VARIABLES)
        flux[v] += vec_select(wall, at_wall[v], 0.5 * (own[v] + other[v]));
}

INLINE void compute_face(const struct les_storage *s, int block, int axis, int side)
{
    for (int i = 0; i < FACE_NODES; i++) {
        int node = les_face_node(2 * axis, i) + side * DEGREE * les_stride(axis);
        struct flow scratch;
        const struct flow *own = &block_flow(s, block)[node];
        const struct flow *other = flow_across(s, block, axis, side, node, &scratch);
        const struct flow *l = side ? own : other, *r = side ? other : own;
        vec background = node_fields(&s->hydrostatic, HYDRO_FIELDS, block, node)[HYDRO_PRESSURE];
        prefetch_fields(own[NODES].state, FLOW_FIELDS);
        if (other != &scratch)
            prefetch_fields(other[NODES].state, FLOW_FIELDS);
        vec flux[VARIABLES];
        if (axis == UP && s->metric.data) {
            sloping_flux(s->config->flux, l, r, node_metric(s, block, node)[METRIC_SLOPE],
                         background, flux);
        } else {
            numerical_flux(s->config->flux, l, r, axis, flux);
            flux[MOMENTUM + axis] -= background;
            if (s->metric.data)
                UNROLLED (v, VARIABLES)
                    flux[v] *= node_metric(s, block, node)[METRIC_STRETCH];
        }
        if (s->diffusion.data)
            add_face_diffusion(s, block, 2 * axis + side, i, own, flux);
        UNROLLED (v, VARIABLES)
            face_fields(&s->face_flux, block, 2 * axis + side, i)[v] = flux[v];
    }
}

INLINE void compute_axis_faces(const struct les_storage *s, int block, int axis)
{
    bool low_is_shared = s->neighbors[block * FACES + 2 * axis].block >= 0;
    for (int side = low_is_shared; side < 2; side++)
        compute_face(s, block, axis, side);
}

static inline void compute_faces(const struct les_storage *s, int block)
{
    /* Literal axes let the compiler keep the flux components in registers. */
    compute_axis_faces(s, block, 0);
    compute_axis_faces(s, block, 1);
    if (DIM == 3)
        compute_axis_faces(s, block, UP);
}

#endif
