// Genproto generates the Go code of .proto files, next to each file. It takes the place of protoc,
// so that go.mod pins everything that the output depends on.
//
// Usage:
//
//	genproto [-check] FILE...
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/bufbuild/protocompile"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

// A plugin is a protoc plugin that go.mod lists as a tool.
type plugin struct{ name, options string }

var plugins = []plugin{
	{name: "protoc-gen-go", options: "paths=source_relative"},
	// vtprotobuf adds methods that encode without reflection and decode without copying.
	{
		name:    "protoc-gen-go-vtproto",
		options: "paths=source_relative,features=size+marshal+unmarshal_unsafe,ignoreUnknownFields=**",
	},
}

func main() {
	log.SetFlags(0)
	check := flag.Bool("check", false, "write nothing, and fail if the generated code is out of date")
	flag.Parse()
	output := writeFile
	if *check {
		output = checkFile
	}
	for _, path := range flag.Args() {
		if err := generate(path, output); err != nil {
			log.Fatalf("genproto: %s: %v", path, err)
		}
	}
}

// generate passes each file that is generated from the schema at path to output.
func generate(path string, output func(path string, content []byte) error) error {
	schema, err := compile(path)
	if err != nil {
		return err
	}
	for _, p := range plugins {
		files, err := p.run(schema)
		if err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
		for _, file := range files {
			if err := output(filepath.Join(filepath.Dir(path), file.GetName()), []byte(file.GetContent())); err != nil {
				return err
			}
		}
	}
	return nil
}

// compile parses a schema that has no imports.
func compile(path string) (*descriptorpb.FileDescriptorProto, error) {
	compiler := protocompile.Compiler{
		Resolver:       &protocompile.SourceResolver{ImportPaths: []string{filepath.Dir(path)}},
		SourceInfoMode: protocompile.SourceInfoStandard, // the generated code repeats the comments
	}
	files, err := compiler.Compile(context.Background(), filepath.Base(path))
	if err != nil {
		return nil, err
	}
	return protodesc.ToFileDescriptorProto(files[0]), nil
}

func (p plugin) run(schema *descriptorpb.FileDescriptorProto) ([]*pluginpb.CodeGeneratorResponse_File, error) {
	request, err := proto.Marshal(&pluginpb.CodeGeneratorRequest{
		FileToGenerate: []string{schema.GetName()},
		Parameter:      &p.options,
		ProtoFile:      []*descriptorpb.FileDescriptorProto{schema},
	})
	if err != nil {
		return nil, err
	}
	cmd := exec.Command("go", "tool", p.name)
	cmd.Stdin = bytes.NewReader(request)
	cmd.Stderr = os.Stderr
	encoded, err := cmd.Output()
	if err != nil {
		return nil, err
	}
	var response pluginpb.CodeGeneratorResponse
	if err := proto.Unmarshal(encoded, &response); err != nil {
		return nil, err
	}
	if response.Error != nil {
		return nil, errors.New(response.GetError())
	}
	return response.GetFile(), nil
}

func writeFile(path string, content []byte) error { return os.WriteFile(path, content, 0o644) }

func checkFile(path string, want []byte) error {
	got, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("%s is out of date; run go generate in its directory", filepath.Base(path))
	}
	return nil
}
