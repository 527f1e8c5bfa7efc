package sink
import ("weir/internal/connector/file/write"; "weir/internal/connector/store")
type Disk = write.Disk
type File = write.File
type FileConfig = write.FileConfig
type LockedError = write.LockedError
var OpenFile = write.OpenFile
var Writer = write.Writer
var DeadLetters = store.DeadLetterSink
