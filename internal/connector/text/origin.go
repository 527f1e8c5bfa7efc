package text

import (
	"cmp"
	"strconv"
	"strings"

	"weir/internal/brokermsg"
)

// Origin configures the headers that tell where a record came from.
type Origin struct {
	// Host is, for text taps, the name of the machine that has the input.
	Host string
	// Path is, for text taps, reported in place of the source's own name. If it is empty, that name is used.
	Path string

	fileNamer    *lineNumberer // used only to shorten the file name in brokermsg.HeaderFile; nil if records lack that header
	fileNameOnly bool          // Records get no header but brokermsg.HeaderFile.
	listsFiles   bool          // A tap that follows a glob also reports the list of its files.
}

// WithFileNames returns an Origin that adds the name of its file to each record, relative to dir if the file is below
// dir. Records also get the headers of o, which may be nil.
func WithFileNames(o *Origin, dir string) *Origin {
	named := *cmp.Or(o, &Origin{fileNameOnly: true})
	named.fileNamer = &lineNumberer{dir: dir + "/"}
	return &named
}

// WithFileListing is like WithFileNames, and also makes a tap that follows a glob report which files the glob matches.
// A downstream role that aggregates by time window needs that list.
func WithFileListing(o *Origin, dir string) *Origin {
	listing := WithFileNames(o, dir)
	listing.listsFiles = true
	return listing
}

// ListsFiles reports whether the Origin of c came from WithFileListing.
func ListsFiles(c Config) bool { return c.Origin != nil && c.Origin.listsFiles }

// NamesFiles reports whether records carry the name of their file. If so, a block must not span two files.
func NamesFiles(c Config) bool { return c.Origin != nil && c.Origin.fileNamer != nil }

// OriginHeader returns the headers of a record that starts at an offset of a file. It returns nil if o is nil.
func OriginHeader(o *Origin, path string, offset int64) map[string]string {
	if o == nil {
		return nil
	}
	return o.newHeader(path, offset)
}

// These are the names of the headers that tell where a record came from.
const (
	HeaderHost = "host" // the machine with the text, the client of a request, or the server of a stream
	HeaderPath = "path" // the path of the file or request, or the name of the stream
	HeaderLine = "line" // where the record starts: a byte offset from 0, or a stream entry's ID
)

// newHeader builds the headers of a text record.
func (o *Origin) newHeader(path string, offset int64) map[string]string {
	header := make(map[string]string)
	if !o.fileNameOnly {
		header[HeaderHost] = o.Host
		header[HeaderPath] = cmp.Or(o.Path, path)
		header[HeaderLine] = strconv.FormatInt(offset, 10)
	}
	if o.fileNamer != nil {
		header[brokermsg.HeaderFile] = strings.TrimPrefix(o.fileNamer.formatName(path), " ")
	}
	return header
}
