plural: validatingadmissionpolicies
made:
- when: {spec: {validations: [{expression: object.spec.replicas <= 5, message: too many, reason: Forbidden}], failurePolicy: Ignore}}
  then: []
- when: {spec: {validations: null, matchConstraints: {resourceRules: null}}}
  then:
  - "spec.matchConstraints.resourceRules: Required value"
  - "spec.validations: Required value: validations or auditAnnotations must contain at least one item"
- when: {spec: {validations: [{expression: nope > 1, reason: Teapot}]}}
  then:
  - "spec.validations[0].expression: Invalid value: \"nope > 1\": compilation failed: ERROR: <input>:1:1: undeclared reference to 'nope' (in container '')\n | nope > 1\n | ^"
  - "spec.validations[0].reason: Unsupported value: \"Teapot\": supported values: \"Forbidden\", \"Invalid\", \"RequestEntityTooLarge\", \"Unauthorized\""
- when: {spec: {validations: [{expression: "1", messageExpression: "2"}]}}
  then:
  - "spec.validations[0].expression: Invalid value: \"1\": must evaluate to bool but got int"
  - "spec.validations[0].messageExpression: Invalid value: \"2\": must evaluate to string but got int"
- when: {spec: {variables: [{name: a b, expression: "1"}, {name: "n", expression: "2"}, {name: "n", expression: variables.n + 1}], validations: [{expression: variables.n == 'x'}]}}
  then:
  - "spec.variables[0].name: Invalid value: \"a b\": name is not a valid CEL identifier"
  - "spec.variables[2].name: Duplicate value: \"n\""
  - "spec.validations[0].expression: Invalid value: \"variables.n == 'x'\": compilation failed: ERROR: <input>:1:13: found no matching overload for '_==_' applied to '(int, string)'\n | variables.n == 'x'\n | ............^"
- when: {spec: {matchConditions: [{name: a, expression: "true"}, {name: a, expression: "'x'"}], matchConstraints: {matchPolicy: Near}, paramKind: {kind: ConfigMap}}}
  then:
  - "spec.paramKind.apiVersion: Required value"
  - "spec.matchConstraints.matchPolicy: Unsupported value: \"Near\": supported values: \"Equivalent\", \"Exact\""
  - "spec.matchConditions[1].expression: Invalid value: \"'x'\": must evaluate to bool but got string"
  - "spec.matchConditions[1].name: Duplicate value: \"a\""
- when: {spec: {validations: [{expression: params.x == 1}]}}
  then: ["spec.validations[0].expression: Invalid value: \"params.x == 1\": compilation failed: ERROR: <input>:1:1: undeclared reference to 'params' (in container '')\n | params.x == 1\n | ^"]
---
plural: validatingadmissionpolicybindings
made:
- when: {spec: {validationActions: [Deny, Warn, Shout]}}
  then:
  - "spec.validationActions[2]: Unsupported value: \"Shout\": supported values: \"Audit\", \"Deny\", \"Warn\""
  - "spec.validationActions: Invalid value: [\"Deny\",\"Warn\",\"Shout\"]: must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)"
- when: {spec: {paramRef: {name: a, selector: {}}}}
  then:
  - "spec.paramRef.name: Forbidden: name and selector are mutually exclusive"
  - "spec.paramRef.parameterNotFoundAction: Required value"
---
plural: mutatingadmissionpolicies
made:
- when: {spec: {mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{spec: Object.meta{}}"}}, {patchType: JSONPatch, jsonPatch: {expression: "'x'"}}]}}
  then:
  - "spec.mutations[0].applyConfiguration.expression: Invalid value: \"Object{spec: Object.meta{}}\": compilation failed: ERROR: <input>:1:25: expected type of field 'spec' is 'Object.spec' but provided type is 'Object.meta'\n | Object{spec: Object.meta{}}\n | ........................^"
  - "spec.mutations[1].jsonPatch.expression: Invalid value: \"'x'\": must evaluate to one of [list(JSONPatch) list(dyn)] but got string"
- when: {spec: {reinvocationPolicy: Often}}
  then: ["spec.reinvocationPolicy: Unsupported value: \"Often\": supported values: \"IfNeeded\", \"Never\""]
---
plural: customresourcedefinitions
made:
- when: [{op: add, path: /spec/versions/0/schema/openAPIV3Schema/properties/spec/x-kubernetes-validations, value: [{rule: self.replicas <= 5, message: too many}]}]
  then: []
- when: [{op: add, path: /spec/versions/0/schema/openAPIV3Schema/properties/spec/x-kubernetes-validations, value: [{rule: self.replicas <= self.most}]}]
  then: ["spec.versions[0].schema.openAPIV3Schema.properties[spec].x-kubernetes-validations[0].rule: Invalid value: {\"rule\":\"self.replicas <= self.most\"}: compilation failed: ERROR: <input>:1:22: undefined field 'most'\n | self.replicas <= self.most\n | .....................^"]
