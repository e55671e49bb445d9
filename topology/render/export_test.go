package render

// Exports for the tests in package render_test. They cannot be in this package, because they import
// stackconfig, which imports render.
var (
	Detections   = detections
	DetectionOf  = detectionOf
	ErlangFloat  = erlangFloat
	HAProxyQuote = haproxyQuote
	PasswordHash = passwordHash
)

// The types of the rendered definitions.
type (
	DefinitionsFile      = bootDefinitions
	PermissionDefinition = permissionDefinition
	VHostDefinition      = vhostDefinition
)
