/* The environment of a daemon that runs beside the user's own Jupyter server. Any thread. */
#ifndef REITOS_CLI_DAEMON_ENVIRONMENT_H
#define REITOS_CLI_DAEMON_ENVIRONMENT_H

/* With JupyterHub's variables the daemon would take the port of the user's server. The caller
 * frees the array, but not the strings. */
char **daemon_environment(void);

#endif
