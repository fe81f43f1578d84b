/* First pass, as in kernels/volume.h: a work-group per element and a work-item per node. Grid lines
 * are read from local memory. The order of every sum is that of the processor's kernels. */

/* One node's part of differentiate_line(). `values` holds all nodes of the element. */
INLINE double differentiate_at(CONSTANT struct les_derivative *d, LOCAL const double *values,
                               int node, int axis)
{
    int stride = les_stride(axis), position = line_position(node, axis);
    LOCAL const double *in = values + node - position * stride;
    int row = position <= 2 ? position : DEGREE - position;
    double odd =
        d->odd[row][0] * (in[0] - in[4 * stride]) + d->odd[row][1] * (in[stride] - in[3 * stride]);
    double even = d->even[row % 2][0] * (in[0] + in[4 * stride]) +
                  d->even[row % 2][1] * (in[stride] + in[3 * stride]) +
                  d->even[row % 2][2] * in[2 * stride];
    return vec_select(position == 2, odd, odd + vec_select(position < 2, even, -even));
}

INLINE void compute_gradient(const struct arrays *a, const struct flow *f, int node, int axis,
                             LOCAL const double *specifics, double gradient[SPECIFICS])
{
    CONSTANT struct les_derivative *d = &a->physics->derivative[axis];
    int position = line_position(node, axis);
    UNROLLED (k, SPECIFICS)
        gradient[k] = differentiate_at(d, specifics + k * NODES, node, axis);
    if (position % DEGREE != 0)
        return;
    struct flow across;
    load_flow_across(a, axis, position == DEGREE, node, &across);
    double lift = vec_select(position == 0, -0.5, 0.5) * d->lift;
    UNROLLED (k, SPECIFICS)
        gradient[k] += lift * (f->specific[k] + across.specific[k]);
}

/* Also publishes the values on the faces, for the second pass. */
INLINE void compute_diffusion(const struct arrays *a, const struct flow *f, int node,
                              const double *metric, LOCAL const double *specifics,
                              double gradient[DIM][SPECIFICS], double flux[DIM][VARIABLES])
{
    UNROLLED (axis, DIM)
        compute_gradient(a, f, node, axis, specifics, gradient[axis]);
    if (a->physics->has_terrain) {
        UNROLLED (k, SPECIFICS) {
            gradient[UP][k] /= metric[METRIC_STRETCH];
            gradient[0][k] -= metric[METRIC_SLOPE] * gradient[UP][k];
        }
    }
    diffusive_flux(a->physics, f, gradient, flux);
    if (a->physics->has_terrain)
        transform_flux(metric, flux);
    UNROLLED (axis, DIM) {
        int position = line_position(node, axis), face = 2 * axis + position / DEGREE;
        if (position % DEGREE == 0)
            UNROLLED (v, VARIABLES)
                FACE_VALUE(a->diffusion, GROUP, face, v, face_index(node, axis)) = flux[axis][v];
    }
}

INLINE void compute_source(const struct arrays *a, const struct flow *f, int node,
                           const double *metric, const double *vertical_gradient,
                           double source[VARIABLES])
{
    UNROLLED (v, VARIABLES)
        source[v] = 0;
    source[MOMENTUM + UP] =
        a->physics->gravity * (HYDROSTATIC(a, HYDRO_DENSITY, node) - f->state[DENSITY]);
    if (a->physics->has_forcing) {
        double forcing[FORCE_FIELDS];
        UNROLLED (k, FORCE_FIELDS)
            forcing[k] = NODE_VALUE(a->forcing, FORCE_FIELDS, GROUP, k, node);
        add_forcing(a->physics, forcing, f, vertical_gradient, source);
    }
    if (a->physics->has_terrain)
        UNROLLED (v, VARIABLES)
            source[v] *= metric[METRIC_STRETCH];
}

/* Computes the node's source, and stores its total flux in `fluxes` as [axis][variable][node]. */
INLINE void evaluate_node(const struct arrays *a, int node, LOCAL const double *specifics,
                          LOCAL double *fluxes, double source[VARIABLES])
{
    struct flow f;
    load_flow(a, GROUP, node, &f);
    double metric[METRIC_FIELDS] = {1, 0}, gradient[DIM][SPECIFICS] = {{0}};
    double diffusive[DIM][VARIABLES] = {{0}}, flux[DIM][VARIABLES];
    if (a->physics->has_terrain)
        UNROLLED (k, METRIC_FIELDS)
            metric[k] = METRIC(a, k, node);
    if (a->physics->has_diffusion)
        compute_diffusion(a, &f, node, metric, specifics, gradient, diffusive);
    compute_source(a, &f, node, metric, gradient[UP], source);
    UNROLLED (d, DIM) {
        euler_flux(&f, d, flux[d]);
        flux[d][MOMENTUM + d] -= HYDROSTATIC(a, HYDRO_PRESSURE, node);
    }
    if (a->physics->has_terrain)
        transform_flux(metric, flux);
    UNROLLED (d, DIM)
        UNROLLED (v, VARIABLES)
            fluxes[(d * VARIABLES + v) * NODES + node] =
                vec_select(a->physics->has_diffusion, flux[d][v] + diffusive[d][v], flux[d][v]);
}

KERNEL(volume, NODES, decay, unused)
{
    LOCAL_ARRAY double specifics[SPECIFICS * NODES], fluxes[DIM * VARIABLES * NODES];
    const struct arrays a = ARRAYS;
    UNROLLED (k, SPECIFICS)
        specifics[k * NODES + ITEM] = FLOW_VALUE(&a, GROUP, FIRST_SPECIFIC + k, ITEM);
    BARRIER();
    double rate[VARIABLES];
    evaluate_node(&a, ITEM, specifics, fluxes, rate);
    BARRIER();
    UNROLLED (v, VARIABLES) {
        if (decay != 0) /* the first stage must not read the register; see kernels/volume.h */
            rate[v] += decay * TENDENCY(&a, v, ITEM);
        UNROLLED (axis, DIM)
            rate[v] -= differentiate_at(&physics->derivative[axis],
                                        fluxes + (axis * VARIABLES + v) * NODES, ITEM, axis);
        TENDENCY(&a, v, ITEM) = rate[v];
    }
}
