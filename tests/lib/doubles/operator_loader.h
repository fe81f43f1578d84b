/* TEST DOUBLE. Installs operators.cpp in each process that imports PyTorch. */
#ifndef DOUBLES_OPERATOR_LOADER_H
#define DOUBLES_OPERATOR_LOADER_H

/* Takes the arguments of a dlopen() that is about to happen. Aborts if the installation fails. */
__attribute__((visibility("hidden"))) void load_operators_with(const char *file, int mode);

#endif
