# The disabled checks object to PostgreSQL's conventions: Datum casts, int
# sizes, sizeof of a pointer typedef, and memcpy() rather than Annex K.
Checks: >
  bugprone-*,
  clang-analyzer-*,
  misc-redundant-expression,
  performance-*,
  portability-*,
  readability-duplicate-include,
  readability-inconsistent-declaration-parameter-name,
  -bugprone-easily-swappable-parameters,
  -bugprone-implicit-widening-of-multiplication-result,
  -bugprone-narrowing-conversions,
  -bugprone-sizeof-expression,
  -clang-analyzer-security.insecureAPI.DeprecatedOrUnsafeBufferHandling,
  -performance-no-int-to-ptr
WarningsAsErrors: '*'
