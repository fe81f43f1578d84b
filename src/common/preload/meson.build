child_environment_source = files('child_environment.c')
children_sources = child_environment_source + files('children.c')
