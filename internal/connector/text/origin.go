package text

import (
	"cmp"
	"strconv"
	"strings"

	"weir/internal/brokermsg"
)

// Origin configures the headers that tell where a record came from.
type Origin struct {
	// Host is the name of the machine that has the input. It applies to taps that read text, such as files or stdin.
	Host string
	// Path, if not empty, is reported in place of the name of the file or other input. It also applies to text only.
	Path string

	// fileNamer is set if records get brokermsg.HeaderFile, the header with the name of their file. It serves only to
	// shorten that name, and numbers no lines here.
	fileNamer    *lineNumberer
	fileNameOnly bool // Records get no header but brokermsg.HeaderFile.
	// listsFiles makes a tap that follows the files of a glob also report which files the glob matches.
	listsFiles bool
}

// WithFileNames returns an Origin that adds the name of its file to each record, relative to dir if the file is below
// dir. Records also get the headers of o, which may be nil.
func WithFileNames(o *Origin, dir string) *Origin {
	origin := *cmp.Or(o, &Origin{fileNameOnly: true})
	origin.fileNamer = &lineNumberer{dir: dir + "/"}
	return &origin
}

// WithFileListing is like WithFileNames, and also makes a tap that follows a glob report which files the glob matches.
// A downstream role that aggregates by time window needs that list.
func WithFileListing(o *Origin, dir string) *Origin {
	origin := WithFileNames(o, dir)
	origin.listsFiles = true
	return origin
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

// The origin headers tell where a record came from.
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
