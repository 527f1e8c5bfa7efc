package specfile

import (
	"weir/internal/configkey"
	"weir/internal/pipefile"
	"weir/internal/plan"
)

type Role = pipefile.Role
type Merge = pipefile.Merge
type Remember = pipefile.Remember
type Backoff = pipefile.Backoff
type Error = configkey.Error
type NotYetError = configkey.NotYetError
type Pos = configkey.Pos
type Problem = plan.Problem

const SeverityError = plan.SeverityError
const SeverityWarning = plan.SeverityWarning

var Schema = pipefile.Schema
