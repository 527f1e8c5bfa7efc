package job
import "weir/internal/jobs"
const HeaderJob = jobs.HeaderJob
type Tap = jobs.Tap
type Sink = jobs.Sink
