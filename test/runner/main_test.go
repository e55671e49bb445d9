package main

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestArguments(t *testing.T) {
	alone, sharing, flags := split([]string{"./infra", "./clients", "-run", "Producer", "./verify/fault"})
	assert.Equal(t, []string{"./infra"}, alone)
	assert.Equal(t, []string{"./clients", "./verify/fault"}, sharing)
	assert.Equal(t, []string{"-run", "Producer"}, flags)
}

func TestFlagsAloneGoToTheUsualPackages(t *testing.T) {
	alone, sharing, flags := split([]string{"-v"})
	assert.ElementsMatch(t, usual, append(alone, sharing...))
	assert.Contains(t, alone, "./infra/deploy")
	assert.Contains(t, sharing, "./clients")
	assert.Equal(t, []string{"-short", "-skip", onlyLong, "-v"}, flags)
}

func TestLongPackagesAreTestedInFull(t *testing.T) {
	alone, sharing, flags := split([]string{"--long", "-v"})
	assert.ElementsMatch(t, long, append(alone, sharing...))
	assert.Equal(t, []string{"-timeout", longHang, "-v"}, flags)
}

// A new machine has no image but those that the Makefile asks for.
func TestTheLongTestsHaveEveryImage(t *testing.T) {
	makefile, err := os.ReadFile("../../Makefile")
	require.NoError(t, err)
	script, err := os.ReadFile("../../images/build")
	require.NoError(t, err)
	images := regexp.MustCompile(`(?m)^    (\S+:\S+)\) +official=`).FindAllStringSubmatch(string(script), -1)
	assert.Greater(t, len(images), 7)
	lists := strings.Fields(strings.Join(regexp.MustCompile(`(?m)^[A-Z]+_IMAGES :=.*`).FindAllString(
		string(makefile), -1), " "))
	for _, image := range images {
		for name := range strings.SplitSeq(image[1], "|") {
			assert.Contains(t, lists, name)
		}
	}
}

// What the usual run leaves out is there, and runs with --long.
func TestLongTestsAreRun(t *testing.T) {
	skipped := regexp.MustCompile(`(?m)^func (` + strings.Trim(onlyLong, "^$") + `)\(`)
	var found []string
	for _, folder := range usual {
		files, err := filepath.Glob(filepath.Join("../..", folder, "*_test.go"))
		require.NoError(t, err)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			for _, match := range skipped.FindAllStringSubmatch(string(text), -1) {
				found = append(found, match[1])
				assert.Contains(t, long, folder, match[1])
			}
		}
	}
	assert.Len(t, found, 1+strings.Count(onlyLong, "|"), "%v", found)
}

// A test that never runs proves nothing.
func TestEveryPackageWithClusterTestsIsRun(t *testing.T) {
	const root = "../.."
	found := 0
	require.NoError(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() && strings.HasPrefix(entry.Name(), ".") && path != root {
			return cmp.Or(err, fs.SkipDir)
		}
		if !strings.HasSuffix(path, "_test.go") {
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil || !strings.HasPrefix(string(text), "//go:build cluster\n") ||
			!strings.Contains(string(text), "\nfunc Test") {
			return err
		}
		found++
		folder, err := filepath.Rel(root, filepath.Dir(path))
		if folder = "./" + folder; !slices.Contains(usual, folder) && !slices.Contains(long, folder) {
			t.Errorf("the tests of %s never run: add it to usual or to long", folder)
		}
		return err
	}))
	assert.Greater(t, found, 20)
}
