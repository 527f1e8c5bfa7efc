package endpoint

// RequestContent describes what the request for a line contains of it: the values of the URL's fields, and whether the
// method sends a body.
func (c *Client) RequestContent(line []byte) (urlFields [][]byte, sendsBody bool, err error) {
	urlFields, err = c.url.FieldValues(line)
	return urlFields, c.hasBody(), err
}
