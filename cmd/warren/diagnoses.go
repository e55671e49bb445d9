package main

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"warren/internal/english"
	"warren/internal/terminal"
	"warren/operate/doctor"
)

// maxDiagnosesPerGroup limits how many similar diagnoses are shown, because thousands of queues can have
// the same problem.
const maxDiagnosesPerGroup = 5

// printDiagnoses writes diagnoses as text. Diagnoses with the same explanation are grouped together.
func printDiagnoses(out io.Writer, diagnoses []doctor.Diagnosis) error {
	var text strings.Builder
	if len(diagnoses) == 0 {
		text.WriteString("Nothing is wrong.\n")
	}
	causes, consequences := groupDiagnoses(diagnoses)
	for _, group := range causes {
		writeDiagnosisGroup(&text, group)
	}
	if len(consequences) > 0 {
		text.WriteString("These should disappear once the problems above are fixed:\n")
		for _, group := range consequences {
			line := fmt.Sprintf("  %-28s %s", group[0].Name, group[0].Summary)
			if len(group) > 1 {
				line += fmt.Sprintf(" (and %d more)", len(group)-1)
			}
			text.WriteString(terminal.Escape(line) + "\n")
		}
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// printDoctorNotes writes the doctor's notes in the same form as its diagnoses.
func printDoctorNotes(out io.Writer, notes []doctor.Diagnosis) error {
	var text strings.Builder
	for _, note := range notes {
		writeDiagnosisGroup(&text, []doctor.Diagnosis{note})
	}
	_, err := io.WriteString(out, text.String())
	return err
}

// groupDiagnoses groups the diagnoses that have the same name and explanation, preserving their order.
// Groups that are only a consequence of another problem are returned separately from the root causes.
func groupDiagnoses(diagnoses []doctor.Diagnosis) (causes, consequences [][]doctor.Diagnosis) {
	type key struct {
		name, means string
		consequence bool
	}
	groups := map[key][]doctor.Diagnosis{}
	var order []key
	for _, d := range diagnoses {
		k := key{d.Name, d.Description, d.Consequence}
		if groups[k] == nil {
			order = append(order, k)
		}
		groups[k] = append(groups[k], d)
	}
	for _, k := range order {
		if k.consequence {
			consequences = append(consequences, groups[k])
		} else {
			causes = append(causes, groups[k])
		}
	}
	return causes, consequences
}

// writeDiagnosisGroup writes a group of diagnoses as one entry with three sections: what was observed
// ("Found"), the shared explanation ("Means"), and the commands that fix the problem ("Fix").
func writeDiagnosisGroup(text *strings.Builder, group []doctor.Diagnosis) {
	var findings, fix []string
	// omitted counts the hidden diagnoses whose fix needs commands that have not been printed.
	omitted := 0
	for i, d := range group {
		findings = append(findings, d.Summary)
		if i < maxDiagnosesPerGroup {
			fix = mergeSteps(fix, d.Fix)
		} else if len(unseenLines(d.Fix, fix)) > 0 {
			omitted++
		}
	}
	findings = english.Truncate(findings, maxDiagnosesPerGroup)
	if omitted > 0 {
		fix = append(fix,
			fmt.Sprintf("# Run `warren doctor --json` to see the commands for the other %d.", omitted))
	}

	fmt.Fprintf(text, "%s %s\n", strings.ToUpper(string(group[0].Severity)), group[0].Name)
	for i, line := range findings {
		writeLine(text, "Found", i == 0, line)
	}
	for i, paragraph := range strings.Split(group[0].Description, "\n") {
		writeLine(text, "Means", i == 0, paragraph)
	}
	for i, line := range fix {
		writeLine(text, "Fix", i == 0, line)
	}
	text.WriteString("\n")
}

// mergeSteps adds the steps that merged lacks. Each goes before the next step that both lists share, so that
// a harmless step for the second node is never printed below the last resort for the first. A command
// stays below the comment that introduces it.
func mergeSteps(merged, steps []string) []string {
	position := len(merged)
	for n, step := range slices.Backward(steps) {
		if i := slices.Index(merged, step); i >= 0 {
			position = min(position, i)
			continue
		}
		position = min(position, endOfSection(merged, steps[:n+1]))
		merged = slices.Insert(merged, position, step)
	}
	return merged
}

// endOfSection finds the last comment of steps in merged, and returns the index after the commands that it
// introduces there. It returns len(merged) if there is no such comment.
func endOfSection(merged, steps []string) int {
	isComment := func(step string) bool { return strings.HasPrefix(step, "#") }
	for _, step := range slices.Backward(steps) {
		if !isComment(step) {
			continue
		}
		start := slices.Index(merged, step) + 1
		if length := slices.IndexFunc(merged[start:], isComment); start > 0 && length >= 0 {
			return start + length
		}
		break
	}
	return len(merged)
}

// unseenLines returns the lines that are not in shown.
func unseenLines(lines, shown []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(shown, line) })
}

// writeLine writes one line of a labeled section. The label appears only on the first line.
func writeLine(text *strings.Builder, label string, first bool, line string) {
	if !first {
		label = ""
	}
	fmt.Fprintf(text, "  %-6s %s\n", label, terminal.Escape(line))
}
