/* The equation of state, with saturation adjustment for moist air. */
#ifndef LES_KERNELS_STATE_H
#define LES_KERNELS_STATE_H

#include "kernels/layout.h"

#if MOIST
#define NEWTON_ITERATIONS 5

/* Returns the saturation vapor density, and its derivative with respect to temperature. */
INLINE vec saturation_density(const double *table, vec temperature, vec *slope)
{
    vec position = vec_clamp((temperature - SATURATION_T_MIN) * SATURATION_PER_KELVIN, 0,
                             SATURATION_ENTRIES - 2);
    vec below = {0}, above = {0}, start = {0};
    UNROLLED (lane, LANES) {
        int i = (int)LANE(position, lane);
        LANE(below, lane) = table[i];
        LANE(above, lane) = table[i + 1];
        LANE(start, lane) = i;
    }
    *slope = (above - below) * SATURATION_PER_KELVIN;
    return below + (above - below) * (position - start);
}

/* Sets the pressure, sound speed and condensate from the specific internal energy. */
INLINE void adjust_saturation(const double *table, vec internal, vec volume, struct flow *f)
{
    vec water = f->specific[HUMIDITY], condensate = {0}, slope;
    vec cv = CV_DRY + (CV_VAPOR - CV_DRY) * water;
    vec temperature = T_TRIPLE + (internal - water * E_VAPOR) / cv;
    vec excess = water - volume * saturation_density(table, temperature, &slope);
    mask saturated = excess > 0;
    if (mask_any(saturated)) {
        /* A fixed iteration count keeps each lane independent of the others. */
        vec t = temperature, extra_cv = {0};
        for (int i = 0; i < NEWTON_ITERATIONS; i++) {
            vec ice = vec_clamp((T_ALL_LIQUID - t) * (1 / (T_ALL_LIQUID - T_ALL_ICE)), 0, 1);
            extra_cv = C_LIQUID - CV_VAPOR + ice * (C_ICE - C_LIQUID);
            vec latent = E_VAPOR + ice * E_FUSION - extra_cv * (t - T_TRIPLE);
            t -= (cv * (t - temperature) - excess * latent) /
                 (cv + extra_cv * excess + volume * slope * latent);
            excess = water - volume * saturation_density(table, t, &slope);
        }
        temperature = vec_select(saturated, t, temperature);
        condensate = vec_select(saturated & (excess > 0), excess, condensate);
        cv += extra_cv * condensate;
    }
    vec gas_constant = R_DRY + (R_VAPOR - R_DRY) * water - R_VAPOR * condensate;
    f->condensate = condensate;
    f->pressure = f->state[DENSITY] * gas_constant * temperature;
    f->sound_speed = vec_sqrt((1 + gas_constant / cv) * gas_constant * temperature);
}
#endif

static inline bool derive_block(const struct les_storage *s, int block)
{
    struct flow *f = block_flow(s, block);
    mask valid = vec_of(0) == 0;
    for (int node = 0; node < NODES; node++, f++) {
        vec geopotential =
            node_fields(&s->hydrostatic, HYDRO_FIELDS, block, node)[HYDRO_GEOPOTENTIAL];
        vec volume = 1 / f->state[DENSITY], energy = f->state[ENERGY] * volume;
        vec internal = energy - geopotential;
        UNROLLED (d, DIM) {
            f->specific[d] = f->state[MOMENTUM + d] * volume;
            internal -= 0.5 * f->specific[d] * f->specific[d];
        }
#if MOIST
        f->specific[HUMIDITY] = f->state[WATER] * volume;
        adjust_saturation(s->saturation, internal, volume, f);
        vec flow_work = f->pressure * volume;
#else
        vec flow_work = R_DRY * T_TRIPLE + R_DRY / CV_DRY * internal;
        f->pressure = f->state[DENSITY] * flow_work;
        f->sound_speed = vec_sqrt(CP_DRY / CV_DRY * flow_work);
#endif
        f->specific[ENTHALPY] = energy + flow_work;
        f->specific[STATIC_ENERGY] = 1 / KAPPA * flow_work + geopotential;
        valid &= (f->state[DENSITY] > 0) & (f->pressure > 0) & (f->pressure < __builtin_inf());
    }
    return !mask_any(valid == 0);
}

#endif
