name: Bug report
description: Quorate does something wrong. Report a vulnerability privately instead, as SECURITY.md describes.
labels: [bug]
body:
  - type: textarea
    id: problem
    attributes:
      label: What happened?
      description: Give the commands or requests, their result, the result that you expected, and the time.
    validations:
      required: true
  - type: textarea
    id: version
    attributes:
      label: Version
      description: The output of `quorate --version`, and how you installed Quorate. For a client, add its name and version.
      render: text
    validations:
      required: true
  - type: textarea
    id: bundle
    attributes:
      label: Bundle
      description: >-
        Run `quorate status --bundle` before you restart a member, and attach the file. It has no keys, values or secrets,
        but it has the names, addresses and file paths of your members.
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: The lines of the members around that time. Read them first, because logs can name keys and users.
      render: text
  - type: textarea
    id: seed
    attributes:
      label: Seed
      description: If `sim` has failed, give the command that it printed. If `chaos` has failed, attach the folder of the run.
