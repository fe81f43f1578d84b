/* Parses ~/.aws/config and ~/.aws/credentials. Unlike base/config/ini.h, it knows indented
 * settings, and never quotes a line in a message. Pure function; any thread.
 */
#ifndef REITOS_S3_AWS_FILE_H
#define REITOS_S3_AWS_FILE_H

#include "base/formats/json.h"

/* Sets *ret to a new {section: {name: value}}. Names are in lower case, and sections have single
 * spaces and no quotes. A setting that is indented below "s3 =" is named "s3.NAME". Continuation
 * lines are joined with spaces, and each section inherits from [DEFAULT]. ERR_CONFIG. */
int aws_file_parse(struct slice bytes, json_t **ret, struct err *e) WARN_UNUSED;

#endif
