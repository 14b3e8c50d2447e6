AllCops:
  TargetRubyVersion: 3.1
  NewCops: disable
  SuggestExtensions: false

Metrics: {Enabled: false}
Lint/RescueException: {Enabled: false}  # a consumer stores the message whatever its handler raises
Naming/RescuedExceptionsVariableName: {Enabled: false}
Style/FrozenStringLiteralComment: {Enabled: false}
Style/StringLiterals: {Enabled: false}
