package reasoncode

// RowMayBeNewer is the reason of a replayed dead letter that could overwrite a newer row. Only a forced replay writes it.
const RowMayBeNewer Code = "row_may_be_newer"
