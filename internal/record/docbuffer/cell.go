package docbuffer

// Cell is a cell of CSV that a function with frames gets as a value of its column's type, while other roles get its JSON. That is
// a string, or a number with the same digits. Its detail is one of these:
//
//   - The first letter of boolean, integer, float or text.
//   - CellMisfit, and then the message with which such a function fails the line, in the percent-encoding of a URL.
const Cell Type = 'C'

// CellMisfit starts the detail of a cell that is not a value of its column's type.
const CellMisfit = "!"

// The spelling of a Cell says what such a function makes of an unchanged one. The first two put no strings among the numbers that
// the function has changed.
const (
	AsValue Spelling = 'v' // its value, and a number keeps its digits
	AsCSV   Spelling = 'c' // like AsValue, but a cell that JSON would spell otherwise, such as TRUE, stays a string
	AsText  Spelling = 's' // every cell stays a string
)
