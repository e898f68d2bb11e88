version: v2
clean: true
plugins:
  - local: node_modules/.bin/protoc-gen-ts_proto
    out: src/common/rpc/gen
    opt:
      - outputServices=grpc-js
      - esModuleInterop=true
      - importSuffix=.ts
      - enumsAsLiterals=true
      - forceLong=bigint
      - useOptionals=none
      - oneof=unions-value
      - outputTypeRegistry=false
      - outputJsonMethods=false
      - outputPartialMethods=false
      - removeEnumPrefix=true
inputs:
  - directory: proto
