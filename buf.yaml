version: v2
modules:
  - path: proto
lint:
  use: [STANDARD]
breaking:
  # WIRE_JSON would allow the removal of a method or a field that an older peer still uses.
  use: [PACKAGE]
