package sink

// HeaderUnended marks a record behind which a file and a Writer put no newline: the end of an output that has none, or a piece of one
// that is not lines.
const HeaderUnended = "weir-unended"

// Unended returns the header of such a record.
func Unended() map[string]string { return map[string]string{HeaderUnended: "1"} }
