package spec
import ("weir/internal/specfile"; "weir/internal/pipefile"; "weir/internal/plan")
type File = specfile.File
type Role = pipefile.Role
const SeverityError = plan.SeverityError
var Load = specfile.Load
var Parse = specfile.Parse
