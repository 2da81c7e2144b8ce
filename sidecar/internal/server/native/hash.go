package native

import (
	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/wire"
)

// fieldOverhead is an upper bound on the bytes that frame a string in a response.
const fieldOverhead = 5

// checkFrameSize refuses a response that no client would accept.
func checkFrameSize[S string | []byte](c *conn, size int, parts []S) (int, error) {
	for _, part := range parts {
		size += len(part) + fieldOverhead
	}
	if size > c.s.cfg.MaxFrame {
		return size, wire.TooLargeError("the response", size, c.s.cfg.MaxFrame)
	}
	return size, nil
}

// executeOnHash is like executeChecked for a command that expects a hash.
func (c *conn) executeOnHash(cmd command.Command) (command.Result, error) {
	r, err := c.executeChecked(cmd)
	if r.Reason == command.WrongType {
		err = newError(wire.Refused, r.Reason.String(), "the key holds a string")
	}
	return r, err
}

func kvHMGet(c *conn, req wire.FieldsRequest) (wire.List[wire.ValueResponse], error) {
	cmd := &command.HashGet{Header: c.header(req.Bucket, req.Key), Fields: req.Fields}
	if _, err := c.executeOnHash(cmd); err != nil {
		return nil, err
	}
	values := make(wire.List[wire.ValueResponse], len(cmd.Response.Values))
	for i, value := range cmd.Response.Values {
		values[i] = wire.ValueResponse{Value: wire.BinaryResponse{Value: value}, Present: value != nil}
	}
	_, err := checkFrameSize(c, 0, cmd.Response.Values)
	return values, err
}

func kvHGet(c *conn, req wire.FieldRef) (wire.ValueResponse, error) {
	values, err := kvHMGet(c, wire.FieldsRequest{KeyRef: req.KeyRef, Fields: wire.ValueList{req.Field}})
	if err != nil {
		return wire.ValueResponse{}, err
	}
	return values[0], nil
}

func kvHExists(c *conn, req wire.FieldRef) (wire.BoolResponse, error) {
	value, err := kvHGet(c, req)
	return wire.BoolResponse(value.Present), err
}

func kvHSet(c *conn, req wire.HSetRequest) (wire.IntResponse, error) {
	if len(req.Fields) != len(req.Values) {
		return 0, c.invalidRequest("there are %d fields but %d values", len(req.Fields), len(req.Values))
	}
	if len(req.Fields) == 0 {
		return 0, nil // a hash cannot be empty
	}
	cmd := &command.HashSet{Header: c.header(req.Bucket, req.Key), Pairs: make([][]byte, 0, 2*len(req.Fields))}
	for i, field := range req.Fields {
		cmd.Pairs = append(cmd.Pairs, field, req.Values[i])
	}
	_, err := c.executeOnHash(cmd)
	return wire.IntResponse(cmd.Response.Count), err
}

func kvHSetNX(c *conn, req wire.HSetNXRequest) (wire.BoolResponse, error) {
	r, err := c.executeOnHash(&command.HashSetIfAbsent{Header: c.header(req.Bucket, req.Key), Field: req.Field, Value: req.Value})
	return wire.BoolResponse(r.Applied), err
}

func kvHDel(c *conn, req wire.FieldsRequest) (wire.IntResponse, error) {
	cmd := &command.HashDelete{Header: c.header(req.Bucket, req.Key), Fields: req.Fields}
	_, err := c.executeOnHash(cmd)
	return wire.IntResponse(cmd.Response.Count), err
}

func kvHIncrBy(c *conn, req wire.HIncrByRequest) (wire.IntResponse, error) {
	cmd := &command.HashIncr{Header: c.header(req.Bucket, req.Key), Field: req.Field, Delta: req.Delta.Or(1)}
	_, err := c.executeOnHash(cmd)
	return wire.IntResponse(cmd.Response.Number), err
}

func kvHLen(c *conn, req wire.KeyRef) (wire.IntResponse, error) {
	cmd := &command.HashLen{Header: c.header(req.Bucket, req.Key)}
	_, err := c.executeOnHash(cmd)
	return wire.IntResponse(cmd.Response.Count), err
}

func (c *conn) readHash(req wire.KeyRef) (wire.HashResponse, error) {
	cmd := &command.HashGetAll{Header: c.header(req.Bucket, req.Key)}
	_, err := c.executeOnHash(cmd)
	return wire.HashResponse{Fields: cmd.Response.Fields, Values: cmd.Response.Values}, err
}

func kvHGetAll(c *conn, req wire.KeyRef) (wire.HashResponse, error) {
	hash, err := c.readHash(req)
	if err != nil {
		return hash, err
	}
	size, _ := checkFrameSize(c, 0, hash.Fields) // the next check includes it
	_, err = checkFrameSize(c, size, hash.Values)
	return hash, err
}

func kvHKeys(c *conn, req wire.KeyRef) (wire.List[wire.BinaryResponse], error) {
	cmd := &command.HashGetAll{Header: c.header(req.Bucket, req.Key), NamesOnly: true}
	if _, err := c.executeOnHash(cmd); err != nil {
		return nil, err
	}
	return listStrings(c, cmd.Response.Fields)
}

func kvHVals(c *conn, req wire.KeyRef) (wire.List[wire.BinaryResponse], error) {
	hash, err := c.readHash(req)
	if err != nil {
		return nil, err
	}
	return listStrings(c, hash.Values)
}

func listStrings[S string | []byte](c *conn, parts []S) (wire.List[wire.BinaryResponse], error) {
	if _, err := checkFrameSize(c, 0, parts); err != nil {
		return nil, err
	}
	list := make(wire.List[wire.BinaryResponse], len(parts))
	for i, part := range parts {
		list[i].Value = []byte(part)
	}
	return list, nil
}
