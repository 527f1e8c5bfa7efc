package api

// Files counts the files of a tap, since its nodes started.
type Files struct {
	New      int `json:"new"`         // read for the first time
	Resumed  int `json:"resumed"`     // read from where an earlier reading had ended
	Replaced int `json:"replaced"`    // read from their start, since their content was another one before
	Passed   int `json:"passed_over"` // there, and not read since then

	Unreadable int `json:"unreadable,omitempty"` // files and directories that cannot be opened, and are left for a later run
}

// Plus returns the sum of two counts.
func (f Files) Plus(o Files) Files {
	return Files{f.New + o.New, f.Resumed + o.Resumed, f.Replaced + o.Replaced, f.Passed + o.Passed, f.Unreadable + o.Unreadable}
}

// Read is how many files were read, in whole or in part.
func (f Files) Read() int { return f.New + f.Resumed + f.Replaced }
