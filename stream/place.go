package stream

// HeaderAt is the header of a block whose lines follow each other in the input. It says where the first of them is: its number, from 1,
// and, after a blank, the name of the file if there is one. Built-in steps name a line that fails by it, and hand it on only with a
// block that has a line for each line that they got.
const HeaderAt = "weir-at"
