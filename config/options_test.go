package config

import (
	"strings"
	"testing"
)

func TestOptionFaults(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"images: {keep: ['*/model:1']}":                               "",
		"images: {keep: ['^model.+']}":                                "matches no image",
		"images: {roomBeforePull: true}":                              "also set reclaim.enabled",
		"reclaim: {hostFiles: [{pattern: /var/crash/*, minAge: 1h}]}": "also set reclaim.enabled",
	} {
		if _, err := Parse("", []byte("version: 1\n"+text)); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}
