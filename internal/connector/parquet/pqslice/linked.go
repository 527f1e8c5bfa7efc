package pqslice

// A sink appends to a hidden file at each flush. A complete footer each time would cost time and space that grow with the
// square of the file's size. Each suffix therefore has a footer with only its own row groups, followed by a footerLink:
//
//	complete file │ row groups, footer, link │ row groups, footer, link │ … │ complete footer
//
// The last footer has the current schema. A file that ends in a link does not end in the magic number, so no reader can take
// a part of its rows for all. Before the sink publishes the file, it seals it with the complete footer. The other footers
// remain as gaps between row groups.

import (
	"encoding/binary"
	"io"
	"math"
	"slices"

	"weir/internal/connector/parquet/pqfile"
)

// linkMagic ends a footerLink. Hidden files outlive a process, so their format must never change.
const linkMagic = "WLNK"

// A footerLink is stored in little-endian order, and is followed by linkMagic.
type footerLink struct {
	PreviousSize int64 // of the file before the suffix; 0 for a complete footer, which has no link
	// RowGroups and FooterBytes estimate the complete footer. A flush that exceeds its limits must fail, because sealing comes
	// after the rows were acked.
	RowGroups, FooterBytes int64
}

const linkBytes = 3*8 + len(linkMagic)

// readLastFooter returns the last footer of a file that weir wrote, and the link for the next suffix.
func readLastFooter(file *io.SectionReader) (*tableFooter, footerLink, error) {
	footer, link, err := readFooterAndLink(file, file.Size())
	link.PreviousSize = file.Size()
	return footer, link, err
}

// readLink returns the link with which the first size bytes of a file end. It is zero if there is none.
func readLink(file io.ReaderAt, size int64) (link footerLink, _ error) {
	var data [linkBytes]byte
	if size < int64(linkBytes) {
		return link, nil
	}
	if err := pqfile.ReadFullAt(file, data[:], size-int64(linkBytes)); err != nil || string(data[linkBytes-len(linkMagic):]) != linkMagic {
		return link, err
	}
	_, _ = binary.Decode(data[:], binary.LittleEndian, &link) // data is long enough.
	if link.PreviousSize <= 0 || link.PreviousSize >= size {
		return link, pqfile.ErrForeignFile
	}
	return link, nil
}

func readFooterAndLink(file io.ReaderAt, size int64) (*tableFooter, footerLink, error) {
	link, err := readLink(file, size)
	if err != nil {
		return nil, link, err
	}
	if link.PreviousSize > 0 {
		size -= int64(linkBytes)
	}
	footer, start, err := pqfile.ReadFooter[tableFooter](file, size)
	switch {
	case pqfile.IsIOError(err):
		return nil, link, err
	case err != nil || footer.CreatedBy != pqfile.CreatedBy && footer.CreatedBy != tablesCreatedBy || link.PreviousSize > start:
		return nil, link, pqfile.ErrForeignFile
	case link.PreviousSize == 0:
		link.RowGroups, link.FooterBytes = int64(len(footer.RowGroups)), size-start
	}
	return footer, link, nil
}

// readLinkedFooters returns the complete footer of a file that weir wrote.
func readLinkedFooters(file *io.SectionReader) (*tableFooter, error) {
	complete, link, err := readFooterAndLink(file, file.Size())
	if err != nil {
		return nil, err
	}
	groups := [][]tableGroup{complete.RowGroups}
	for link.PreviousSize > 0 {
		var footer *tableFooter
		if footer, link, err = readFooterAndLink(file, link.PreviousSize); err != nil {
			return nil, err
		}
		groups = append(groups, footer.RowGroups)
		complete.NumRows += footer.NumRows
	}
	slices.Reverse(groups)
	complete.RowGroups = slices.Concat(groups...)
	return complete, nil
}

// appendLinkedFooter ends a suffix. link is the result of readLastFooter.
func appendLinkedFooter(suffix []byte, footer *tableFooter, link footerLink) ([]byte, error) {
	groupsOnly, err := pqfile.AppendFooter(nil, &tableFooter{RowGroups: footer.RowGroups})
	if err != nil {
		return nil, err
	}
	start := len(suffix)
	if suffix, err = pqfile.AppendFooter(suffix, footer); err != nil {
		return nil, err
	}
	link.RowGroups += int64(len(footer.RowGroups))
	link.FooterBytes += int64(len(groupsOnly))
	if link.RowGroups > math.MaxInt16 || link.FooterBytes+int64(len(suffix)-start) > pqfile.MaxFooterBytes {
		return nil, pqfile.ErrFileFull
	}
	suffix, err = binary.Append(suffix, binary.LittleEndian, link)
	return append(suffix, linkMagic...), err
}

// SealingSuffix returns the bytes to append to a hidden file before it is published, or nil if it is complete.
func SealingSuffix(file *io.SectionReader) ([]byte, error) {
	if link, err := readLink(file, file.Size()); err != nil || link.PreviousSize == 0 {
		return nil, err
	}
	footer, err := readLinkedFooters(file)
	if err != nil {
		return nil, err
	}
	return pqfile.AppendFooter(nil, footer)
}
