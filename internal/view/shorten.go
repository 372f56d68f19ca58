package view

import (
	"path"
	"regexp"
	"strings"
	"unicode/utf8"
)

// A list in a line of the verdict ends before listWidth, and a path in it has at most pathWidth characters.
const listWidth, pathWidth = 130, 90

// longID matches a digest or a UUID, and its beginning.
var longID = regexp.MustCompile(`([0-9a-f]{12})[0-9a-f]{20,}|([0-9a-f]{8})(?:[-_][0-9a-f]{4}){3}[-_][0-9a-f]{12}`)

// shortIDs cuts the digests and UUIDs in a text, but not in the commands that it quotes.
func shortIDs(text string) string {
	parts := strings.Split(text, "`")
	for i := 0; i < len(parts); i += 2 {
		parts[i] = longID.ReplaceAllString(parts[i], "$1$2…")
	}
	return strings.Join(parts, "`")
}

// aboveIDs is the innermost folder of a path that can be written without a digest or a UUID.
func aboveIDs(folder string) string {
	if at := longID.FindStringIndex(folder); at != nil {
		return path.Dir(folder[:at[1]])
	}
	return folder
}

// shortPath leaves out the folders that a path shares with the first of its list, if they are many, or else the middle of a long one.
func shortPath(file, first string) string {
	for shared := path.Dir(first); file != first && path.IsAbs(shared) && strings.Count(shared, "/") >= 4; shared = path.Dir(shared) {
		if rest, ok := strings.CutPrefix(file, shared+"/"); ok {
			file = "…/" + rest
			break
		}
	}
	if r := []rune(shortIDs(file)); len(r) > pathWidth {
		return string(r[:pathWidth/3]) + "…" + string(r[len(r)-2*pathWidth/3+1:])
	}
	return file
}

// fitting joins the first item of a list with those that fit beside it.
func fitting(items []string) string {
	for len(items) > 1 && utf8.RuneCountInString(shortIDs(strings.Join(items, ", "))) > listWidth {
		items = items[:len(items)-1]
	}
	return strings.Join(items, ", ")
}
