name: Bug
description: The library does something else than its documentation says.
labels: [bug]
body:
  - type: textarea
    id: code
    attributes:
      label: What did you do?
      description: A short program, best on a cluster of nomadtest. Remove tokens and keys.
      render: go
    validations:
      required: true
  - type: textarea
    id: happened
    attributes:
      label: What happened?
      description: The output, and the whole error. With WithLogger there is a record for each attempt.
    validations:
      required: true
  - type: textarea
    id: expected
    attributes:
      label: What did you expect?
    validations:
      required: true
  - type: input
    id: versions
    attributes:
      label: Versions
      description: Of this library, of Go (go version) and of Nomad (nomad version).
      placeholder: v1.0.0, go1.27.5, Nomad 2.0.5
    validations:
      required: true
