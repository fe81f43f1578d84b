name: Feature request
description: Something that you need and REITOS does not do.
labels: [enhancement]
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to do?
      description: Include how you do it today, and what goes wrong.
    validations:
      required: true
  - type: textarea
    id: proposal
    attributes:
      label: What should REITOS do?
