/* What Jupyter Server and VS Code reveal about the kernel that they launch. Pure functions of
 * untrusted text. Each returns a heap string, or NULL if the text does not match. */
#ifndef REITOS_CLI_LAUNCH_H
#define REITOS_CLI_LAUNCH_H

/* Jupyter Server names the connection file kernel-UUID.json, and reuses it on a restart. */
char *launch_kernel_id(const char *connection_file);
/* VS Code replaces "-f FILE" with --f=FILE, or with --f="FILE" if the path has a space. */
char *launch_vscode_file(const char *argument);
/* VS Code's start-up code has the line __vsc_ipynb_file__ = "PATH". */
char *launch_vscode_notebook(const char *code);

#endif
