name: Bug report
description: Something failed, was lost, or behaved worse than in plain Jupyter.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        Report a vulnerability privately instead, as SECURITY.md describes. Remove tokens and private data from
        what you paste, and do not attach a data folder, which holds the values of your variables.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: The smallest notebook or commands that show the problem, and the client that you used.
    validations:
      required: true
  - type: textarea
    id: installation
    attributes:
      label: Installation
      description: The output of `reitos doctor` and `uname -sr`, your distribution, and how you installed REITOS.
      render: text
    validations:
      required: true
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: The output of `%reitos status`, and the daemon's log around the time of the problem.
      render: text
