package broker

// Records have these headers only on their way to a window over endless input.
const (
	// HeaderFiles has the version of a followed glob's list of files, as of the record.
	HeaderFiles = "weir-files"
	// HeaderSource has the source and the generation that a record had upstream of a dedupe.
	HeaderSource = "weir-source"
	// HeaderWindow has the start and the end of the window whose rows a record has.
	HeaderWindow = "weir-window"
)

// HeaderDead is the header of a replayed record, with the ID of its dead letter.
const HeaderDead = "weir-dead-id"

// Locates reports whether a header tells later steps where a record comes from. It is no part of a message.
func Locates(name string) bool {
	return name == HeaderFile || name == HeaderFiles || name == HeaderSource || name == HeaderWindow
}
