#include "model/case.h"

#include <math.h>

const struct les_case *const les_cases[LES_CASES] = {
    &les_isentropic_vortex, &les_rising_bubble, &les_density_current,
    &les_taylor_green,      &les_mountain_wave, &les_bomex,
};

struct les_air les_adiabatic_air(double theta, double surface_pressure, double height)
{
    double exner = 1 - GRAVITY * height / (CP_DRY * theta);
    return (struct les_air){.pressure = surface_pressure * pow(exner, 1 / KAPPA),
                            .temperature = theta * exner};
}

double les_sponge_ramp(double position, double start, double end)
{
    double ramp = sin(M_PI_2 * fmax(0, (position - start) / (end - start)));
    return ramp * ramp;
}
