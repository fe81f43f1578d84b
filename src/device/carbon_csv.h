/* Reads a time series of grid carbon intensity from a CSV file. Blocking; any thread. */
#ifndef REITOS_DEVICE_CARBON_CSV_H
#define REITOS_DEVICE_CARBON_CSV_H

#include "base/buf.h"

#define CARBON_GRAMS_MAX 100000

struct carbon_sample {
    int64_t time_us; /* since 1970 UTC */
    double grams;    /* CO2e per kWh */
};

/* Appends a struct carbon_sample to `out` for each row that has a value, in file order. `column`
 * may be NULL if the file has one column of values. ERR_PARSE, or an error of fs_read_path(). */
int carbon_csv_read(const char *path, const char *column, struct buf *out,
                    struct err *e) WARN_UNUSED;

#endif
