package program

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/common/util/rpcutil"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	pulumirpc "github.com/pulumi/pulumi/sdk/v3/proto/go"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	"warren/infra/component"
	"warren/internal/release"
)

// ServeLanguage runs the Pulumi language plugin for projects with `runtime: warren`. It writes its port to
// out, and serves the Pulumi engine at the given address until that engine exits or ctx is canceled.
//
// Warren has its own runtime because `runtime: go`, which can also run a compiled program, fails if Go is
// not on PATH. See GetRequiredPackages in pulumi-language-go.
func ServeLanguage(ctx context.Context, engineAddress string, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := rpcutil.Healthcheck(ctx, engineAddress, time.Minute, cancel); err != nil {
		return err
	}
	handle, err := rpcutil.ServeWithOptions(rpcutil.ServeOptions{Init: func(server *grpc.Server) error {
		pulumirpc.RegisterLanguageRuntimeServer(server, &languageServer{engineAddress: engineAddress})
		return nil
	}})
	if err != nil {
		return err
	}
	fmt.Fprintln(out, handle.Port)
	select {
	case err := <-handle.Done:
		return err
	case <-ctx.Done():
		return nil
	}
}

// languageServer implements Pulumi's language runtime protocol.
type languageServer struct {
	pulumirpc.UnimplementedLanguageRuntimeServer
	// engineAddress is the address of the Pulumi engine.
	engineAddress string
}

// Run runs the equivalent of infra/main.go in this process.
func (l *languageServer) Run(
	_ context.Context, request *pulumirpc.RunRequest,
) (*pulumirpc.RunResponse, error) {
	if err := os.Chdir(request.Pwd); err != nil {
		return nil, err
	}
	deploy := func(ctx *pulumi.Context) error {
		cluster, err := component.NewCluster(ctx, ctx.Stack(), argsFromConfig(ctx, request.Config))
		if err != nil {
			return Report(ctx, err)
		}
		for name, value := range cluster.Outputs {
			ctx.Export(name, value)
		}
		return nil
	}
	err := pulumi.RunErr(deploy, func(info *pulumi.RunInfo) {
		info.Organization = request.Organization
		info.Project = request.Project
		info.Stack = request.Stack
		info.Config = request.Config
		info.ConfigSecretKeys = request.ConfigSecretKeys
		info.Parallel = request.Parallel
		info.DryRun = request.DryRun
		info.RootDirectory = request.Info.RootDirectory
		info.MonitorAddr = request.MonitorAddress
		info.EngineAddr = l.engineAddress
	})
	if err != nil && !errors.Is(err, component.ErrReported) {
		return &pulumirpc.RunResponse{Error: err.Error()}, nil
	}
	// Bail makes Pulumi fail without printing another error, because the cause is already in its log.
	return &pulumirpc.RunResponse{Bail: err != nil}, nil
}

// GetRequiredPackages returns an empty list, because Pulumi installs the Docker plugin when the program
// first uses it.
func (*languageServer) GetRequiredPackages(
	context.Context, *pulumirpc.GetRequiredPackagesRequest,
) (*pulumirpc.GetRequiredPackagesResponse, error) {
	return &pulumirpc.GetRequiredPackagesResponse{}, nil
}

// GetPluginInfo returns Warren's version.
func (*languageServer) GetPluginInfo(context.Context, *emptypb.Empty) (*pulumirpc.PluginInfo, error) {
	return &pulumirpc.PluginInfo{Version: release.Version}, nil
}
