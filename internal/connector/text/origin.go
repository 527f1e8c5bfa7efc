package text

import (
	"cmp"
	"strconv"
	"strings"

	"weir/internal/record/brokermsg"
)

// Origin configures the headers that tell where a record came from. Host and Path apply only to taps that read text,
// such as files or stdin. Other taps fill in those headers themselves.
type Origin struct {
	// Host is the name of the machine on which the input is read.
	Host string
	// Path, if not empty, is reported in place of the name of the file or other input.
	Path string

	// nameFormatter is set if records get brokermsg.HeaderFile, the header with the name of their file. It is a lineNumberer
	// only because that type has the method that shortens file names.
	nameFormatter *lineNumberer
	fileNameOnly  bool // Records get no header but brokermsg.HeaderFile.
	// listsFiles makes a tap that follows the files of a glob also report which files the glob matches.
	listsFiles bool
}

// WithFileNames returns an Origin that adds the name of its file to each record, relative to dir if the file is below
// dir. Records also get the headers of o, which may be nil.
func WithFileNames(o *Origin, dir string) *Origin {
	origin := *cmp.Or(o, &Origin{fileNameOnly: true})
	origin.nameFormatter = &lineNumberer{workDirPrefix: dir + "/"}
	return &origin
}

// WithFileListing is like WithFileNames, and also makes a tap that follows a glob report which files the glob matches.
// A downstream role that aggregates by time window needs that list, because it must not close a window while one of the
// files can still add lines to it.
func WithFileListing(o *Origin, dir string) *Origin {
	origin := WithFileNames(o, dir)
	origin.listsFiles = true
	return origin
}

// ListsFiles reports whether the Origin of c came from WithFileListing.
func ListsFiles(c Config) bool { return c.Origin != nil && c.Origin.listsFiles }

// NamesFiles reports whether records carry the name of their file. A record has only one such name, so a block must then
// not span two files.
func NamesFiles(c Config) bool { return c.Origin != nil && c.Origin.nameFormatter != nil }

// OriginHeader returns the headers of a record that starts at an offset of a file. It returns nil if o is nil.
func OriginHeader(o *Origin, path string, offset int64) map[string]string {
	if o == nil {
		return nil
	}
	return o.newHeader(path, offset)
}

// The origin headers tell where a record came from.
const (
	HeaderHost = "host" // the machine with the text, the client of an HTTP request, or the server of a Redis stream
	HeaderPath = "path" // the path of the file or HTTP request, or the name of the Redis stream
	HeaderLine = "line" // where the record starts: not a line number, but a byte offset from 0, or the ID of a Redis stream entry
)

// newHeader builds the headers of a text record.
func (o *Origin) newHeader(path string, offset int64) map[string]string {
	header := make(map[string]string)
	if !o.fileNameOnly {
		header[HeaderHost] = o.Host
		header[HeaderPath] = cmp.Or(o.Path, path)
		header[HeaderLine] = strconv.FormatInt(offset, 10)
	}
	if o.nameFormatter != nil {
		// formatName puts a space before the name, which this header must not have.
		header[brokermsg.HeaderFile] = strings.TrimPrefix(o.nameFormatter.formatName(path), " ")
	}
	return header
}
