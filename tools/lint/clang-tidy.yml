# The disabled checks object to PostgreSQL's conventions: Datum casts, int
# sizes, and sizeof of a pointer typedef.  "make analyse" runs the analyzer.
# The compiler finds reserved identifiers without a search of the server's headers.
Checks: >
  bugprone-*,
  clang-diagnostic-reserved-*,
  misc-redundant-expression,
  performance-*,
  portability-*,
  readability-duplicate-include,
  readability-inconsistent-declaration-parameter-name,
  -bugprone-easily-swappable-parameters,
  -bugprone-implicit-widening-of-multiplication-result,
  -bugprone-narrowing-conversions,
  -bugprone-reserved-identifier,
  -bugprone-sizeof-expression,
  -clang-analyzer-*,
  -performance-no-int-to-ptr
WarningsAsErrors: '*'
