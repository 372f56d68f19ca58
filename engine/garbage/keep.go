package garbage

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// Keep are patterns for images that should stay. A star stands for any text, slashes included. A
// pattern has to match a whole name, with or without its tag or digest, and with or without the
// prefix that the runtime adds to a short name.
type Keep []string

// Matches says whether a pattern matches one of an image's names.
func (k Keep) Matches(names ...string) bool {
	for _, name := range names {
		repository, _, _ := strings.Cut(name, "@")
		if colon := strings.LastIndexByte(repository, ':'); colon > strings.LastIndexByte(repository, '/') {
			repository = repository[:colon]
		}
		for _, prefix := range []string{"", "docker.io/", "docker.io/library/"} {
			if strings.HasPrefix(repository, prefix) && slices.ContainsFunc(k, func(pattern string) bool {
				return matches(pattern, name[len(prefix):]) || matches(pattern, repository[len(prefix):])
			}) {
				return true
			}
		}
	}
	return false
}

func matches(pattern, text string) bool {
	first, pattern, star := strings.Cut(pattern, "*")
	if !star {
		return text == first
	}
	text, ok := strings.CutPrefix(text, first)
	for ok {
		var part string
		if part, pattern, star = strings.Cut(pattern, "*"); !star {
			return strings.HasSuffix(text, part)
		}
		_, text, ok = strings.Cut(text, part)
	}
	return false
}

// Last returns the images with those of some keys counted as used just before began. They keep
// their order, are deleted after all others, and are never too old. A recorded choice thus needs no
// further key to be replayed.
func (i Images) Last(keys map[string]bool, began time.Time) Images {
	if len(keys) == 0 {
		return i
	}
	out, at := maps.Clone(i), began
	for _, image := range slices.Backward(i.Unused(nil)) {
		if keys[image.Key()] && image.LastUsed.Before(began) {
			at = at.Add(-time.Nanosecond)
			image.LastUsed = at
			out[image.Key()] = image
		}
	}
	return out
}
