package walk

import "bytes"

const (
	// mostPatterns is how many patterns of one directory are counted at a time.
	mostPatterns = 32
	// leastOfPattern is how many files make a pattern worth listing.
	leastOfPattern = 4
)

// Pattern is the name of a file with * in place of its numbers, dates and IDs. It is empty if the name has none, or
// nothing else.
func Pattern(name string) string { return string(patternOf(nil, []byte(name))) }

// patternOf is [Pattern] with a buffer.
func patternOf(buffer, name []byte) []byte {
	const digits, punctuation = "0123456789", "-_.:@+~ "
	if !bytes.ContainsAny(name, digits) {
		return nil
	}
	out := buffer[:0]
	for len(name) > 0 {
		end := bytes.IndexAny(name, punctuation)
		if end < 0 {
			end = len(name)
		}
		word := name[:max(end, 1)]
		name = name[len(word):]
		digit := bytes.IndexAny(word, digits)
		switch stem := bytes.TrimRight(out, punctuation); {
		case digit < 0, digit > 0 && len(name) == 0 && len(word) <= 3 && bytes.HasSuffix(out, []byte(".")): // such as .mp4
			out = append(out, word...)
		case len(bytes.TrimLeft(word[digit:], digits)) == 0 && len(bytes.TrimLeft(word[:digit], "abcdefABCDEF")) > 0: // such as part12
			out = append(append(out, word[:digit]...), '*')
		case bytes.HasSuffix(stem, []byte("*")):
			out = stem
		default:
			out = append(out, '*')
		}
	}
	if len(out) == 1 || bytes.IndexByte(out, '*') < 0 {
		return nil
	}
	return out
}

// patterns add up the files of a directory by their [Pattern], which is the Path of each.
type patterns []Holding

// add counts files. If there are too many patterns the smallest gives way, so a sum can be too low.
func (p *patterns) add(r *Ranking, pattern []byte, size, count int64) {
	list, least := *p, 0
	for i := range list {
		h := &list[i]
		if h.Path == string(pattern) {
			h.Bytes, h.Inodes = h.Bytes+size, h.Inodes+count
			return
		}
		if r.of(h.Bytes, h.Inodes) < r.of(list[least].Bytes, list[least].Inodes) {
			least = i
		}
	}
	if len(list) < mostPatterns {
		*p = append(list, Holding{string(pattern), size, count})
	} else if r.of(size, count) >= r.of(list[least].Bytes, list[least].Inodes) {
		list[least] = Holding{string(pattern), size, count}
	}
}
