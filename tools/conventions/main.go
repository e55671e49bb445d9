// Command conventions is a tool for `go vet`. It checks those of Warren's error handling conventions that
// golangci-lint cannot check. `make lint` runs it.
package main

import (
	"go/ast"
	"go/types"
	"regexp"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/unitchecker"
	"golang.org/x/tools/go/types/typeutil"
)

var analyzer = &analysis.Analyzer{
	Name: "conventions",
	Doc:  "check that errors are named err, are handled one at a time, and are not hidden in conditions",
	Run:  run,
}

// errorName matches the conventional names of error variables: err, closeErr, errNotFound and ErrNotFound.
// The names cause and target come from the signatures of context.WithCancelCause and errors.Is.
var errorName = regexp.MustCompile(`^(_|cause|target|[eE]rr([A-Z]\w*)?|\w+Err)$`)

func main() {
	unitchecker.Main(analyzer)
}

func run(pass *analysis.Pass) (any, error) {
	for _, file := range pass.Files {
		for node := range ast.Preorder(file) {
			switch node := node.(type) {
			case *ast.Ident:
				checkErrorName(pass, node)
			case *ast.CallExpr:
				checkCmpOr(pass, node)
			case *ast.IfStmt:
				checkInitStatement(pass, node.Init)
			case *ast.SwitchStmt:
				checkInitStatement(pass, node.Init)
			}
		}
	}
	return nil, nil
}

// checkErrorName reports a variable of type error whose name does not show that it is an error.
func checkErrorName(pass *analysis.Pass, name *ast.Ident) {
	variable, ok := pass.TypesInfo.Defs[name].(*types.Var)
	if !ok || variable.IsField() || !isError(variable.Type()) {
		return
	}
	if !errorName.MatchString(name.Name) {
		pass.Reportf(name.Pos(), "%s is an error: name it err, or end its name with Err", name.Name)
	}
}

// checkCmpOr reports a call that combines errors with cmp.Or, as in `cmp.Or(stepOne(), stepTwo())`. All
// arguments are evaluated, so the later steps run even if an earlier step has failed.
func checkCmpOr(pass *analysis.Pass, call *ast.CallExpr) {
	callee := typeutil.StaticCallee(pass.TypesInfo, call)
	if callee != nil && callee.FullName() == "cmp.Or" && isError(pass.TypesInfo.TypeOf(call)) {
		pass.Reportf(call.Pos(), "do not combine errors with cmp.Or: check each error with its own if statement")
	}
}

// checkInitStatement reports an init statement of an if or switch statement that is there only for its side
// effect, as in `if timer.Stop(); err != nil`.
func checkInitStatement(pass *analysis.Pass, init ast.Stmt) {
	switch init.(type) {
	case *ast.ExprStmt, *ast.IncDecStmt, *ast.SendStmt:
		pass.Reportf(init.Pos(), "a side effect is hidden in this condition: move it to its own line")
	}
}

func isError(t types.Type) bool {
	return types.Identical(t, types.Universe.Lookup("error").Type())
}
