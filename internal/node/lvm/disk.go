package lvm

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
)

// The layout of a physical volume is in LVM's lib/label/label.h and lib/format_text/layout.h.
const (
	// labelSectors is how many sectors at the start may have the label.
	labelSectors = 4
	// areaListOffset is where the lists of areas begin in the label's sector, after its header, an ID and a size.
	areaListOffset = 32 + 32 + 8
	checksumSeed   = 0xf597a6cf
	// mostTextBytes is enough for thousands of volumes.
	mostTextBytes = 4 << 20
)

var errNoMetadata = errors.New("the device has no valid LVM metadata")

// areaHeader begins a metadata area. The rest of the area, from its second sector on, is a ring of texts.
type areaHeader struct {
	Checksum    uint32
	Magic       [16]byte
	Version     uint32
	Start, Size uint64
	// TextOffset, TextSize and TextChecksum are those of the current text. Ignored is not 0 if LVM no longer updates it.
	TextOffset, TextSize  uint64
	TextChecksum, Ignored uint32
}

// ReadDisk reads the group's metadata from one of its physical volumes.
func ReadDisk(device io.ReaderAt) (Group, error) {
	start, err := findMetadataArea(device)
	if err != nil {
		return Group{}, err
	}
	var h areaHeader
	if err := binary.Read(io.NewSectionReader(device, start, sectorBytes), binary.LittleEndian, &h); err != nil {
		return Group{}, err
	}
	if h.Ignored != 0 || h.TextSize > mostTextBytes || h.TextOffset >= h.Size {
		return Group{}, errNoMetadata
	}
	text := make([]byte, h.TextSize)
	beforeWrap := min(h.TextSize, h.Size-h.TextOffset)
	if _, err := device.ReadAt(text[:beforeWrap], start+int64(h.TextOffset)); err != nil {
		return Group{}, err
	}
	if _, err := device.ReadAt(text[beforeWrap:], start+sectorBytes); err != nil {
		return Group{}, err
	}
	if checksum(text) != h.TextChecksum {
		return Group{}, errNoMetadata
	}
	return Parse(string(text))
}

// checksum is CRC32 with LVM's seed, and without the usual inversions.
func checksum(text []byte) uint32 {
	return ^crc32.Update(^uint32(checksumSeed), crc32.IEEETable, text)
}

// findMetadataArea returns the offset of the first one.
func findMetadataArea(device io.ReaderAt) (int64, error) {
	first := make([]byte, labelSectors*sectorBytes)
	if _, err := device.ReadAt(first, 0); err != nil {
		return 0, err
	}
	for ; len(first) > 0; first = first[sectorBytes:] {
		if !bytes.HasPrefix(first, []byte("LABELONE")) {
			continue
		}
		// Each area is an offset and a size. The data areas come first, and end with an offset of 0.
		const areaBytes = 16
		for areas := first[areaListOffset:sectorBytes]; len(areas) >= 2*areaBytes; areas = areas[areaBytes:] {
			if binary.LittleEndian.Uint64(areas) == 0 {
				return int64(binary.LittleEndian.Uint64(areas[areaBytes:])), nil
			}
		}
	}
	return 0, errNoMetadata
}
