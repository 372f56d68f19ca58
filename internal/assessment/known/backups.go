package known

import (
	"os"
	"regexp"
	"slices"
	"strings"
)

// backups is the name of a directory that has copies of known data.
const backups = "backups"

// backupName matches the name of a directory that has a word for backups in it, or a date.
var backupName = regexp.MustCompile(`(?i)backup|^\.snapshots?$|rsnapshot|(^|[^a-z])(bak|bkp|archives?)($|[^a-z])|` +
	`(^|[^a-z0-9])20\d\d-?[01]\d-?[0-3]\d($|[^a-z0-9]|t?\d{4})`)

// Backups is the data of a directory that has copies of known data. Advice for the originals does not apply to them.
func Backups(directory string) Data {
	return Data{Name: backups, Root: directory, Keep: true, Ask: "ask their owner which of these copies are still needed, or move them off the node"}
}

// backupsAmong returns the outermost directory of a path, given as its names, that is named like a directory of backups.
func backupsAmong(names []string) (_ Data, ok bool) {
	i := slices.IndexFunc(names, backupName.MatchString)
	if i < 0 {
		return Data{}, false
	}
	return Backups(strings.Join(names[:i+1], "/")), true
}

// IsBackups reports whether the data is a directory of copies.
func (d Data) IsBackups() bool { return d.Name == backups }

// MayHaveBackups reports whether a directory is named like one of backups, or is laid out like the root of a machine.
// reach leads to it from this process.
func MayHaveBackups(directory, reach string) bool {
	if backupName.MatchString(directory[strings.LastIndexByte(directory, '/')+1:]) {
		return true
	}
	if strings.Count(directory, "/") > deepestStore {
		return false
	}
	_, err := os.Lstat(reach + "/var/lib")
	return err == nil
}

// OtherRoot returns the directory below which the data lies as it would below /, such as /mnt/old for /mnt/old/var/lib/etcd.
func (d Data) OtherRoot() (directory string, ok bool) {
	directory, _, ok = strings.Cut(d.Root, "/var/lib/")
	return directory, ok && directory != ""
}

// UsualPlaces lists the paths at which the data's program looks for it by default.
func (d Data) UsualPlaces() (paths []string) {
	if directory, ok := d.OtherRoot(); ok {
		paths = append(paths, strings.TrimPrefix(d.Root, directory))
	}
	for _, row := range &table {
		for pattern := range strings.FieldsSeq(row.folders) {
			if row.name == d.Name && strings.HasPrefix(pattern, "var/") {
				paths = append(paths, "/"+pattern)
			}
		}
	}
	return paths
}
