// Responses that devices and careless programs send. The task closes its connection after each.
const status = 'HTTP/1.1 200 OK'
const chunked = 'Transfer-Encoding: chunked'
const chunks = '2\r\nok\r\n0\r\n\r\n'
const length = 'Content-Length: 2'

const response = (start: string, fields: readonly string[], body = 'ok'): string =>
  [start, 'Connection: close', ...fields, '', body].join('\r\n')
const withFields = (...fields: string[]): string => response(status, [...fields, length])
const withStatus = (line: string): string => response(line, [length])
const withChunks = (body: string, ...fields: string[]): string =>
  response(status, [chunked, ...fields], body)

/** By name. The first is valid. */
export const unusualResponses: Readonly<Record<string, string>> = {
  'no date': withFields(),
  'no length': response(status, []),
  'a length and chunks': withChunks(chunks, length),
  'a wrong length and chunks': withChunks(chunks, 'Content-Length: 99'),
  'an invalid length and chunks': withChunks(chunks, 'Content-Length: -1'),
  'one length twice': withFields(length),
  'two lengths': withFields('Content-Length: 3'),
  'a list of lengths': response(status, ['Content-Length: 2, 2']),
  'a padded length': response(status, ['Content-Length: 00000000000000000002']),
  'a signed length': response(status, ['Content-Length: +2']),
  'an empty length': response(status, ['Content-Length:']),
  'more than its length': response(status, [length], 'okay'),
  'less than its length': response(status, ['Content-Length: 9']),
  'chunks twice': withChunks(chunks, chunked),
  'the coding identity': withFields('Transfer-Encoding: identity'),
  'the coding gzip': response(status, ['Transfer-Encoding: gzip, chunked'], chunks),
  'a coding in HTTP/1.0': response('HTTP/1.0 200 OK', [chunked]),
  'a coding and a length in HTTP/1.0': response('HTTP/1.0 200 OK', [chunked, length]),
  'a folded field': withFields('X-A: a', ' b ', '\tc', 'X-B:', ' d'),
  'a folded length': response(status, ['Content-Length:', ' 2']),
  'a folded first line': `${status}\r\n X-A: a\r\n\r\nok`,
  'a space before a colon': withFields('X-A : a'),
  'a space after Content-Length': response(status, ['Content-Length : 2']),
  'a space in a name': withFields('X A: a', ' b'),
  'a bracket in a name': withFields('X-A[0]: a'),
  'an empty name': withFields(': a'),
  'a line without a colon': withFields('X-A'),
  'a control character': withFields('X-A: a\x01b'),
  'bytes above ASCII': withFields('X-A: \xc3\xa4\xff'),
  'an empty value': withFields('X-A:'),
  'bare line feeds': `${status}\nConnection: close\n${length}\n\nok`,
  'an invalid Connection': withFields('Connection: keep alive; x'),
  'hop-by-hop fields': withFields('Connection: X-A', 'X-A: a', 'Upgrade: h2', 'Keep-Alive: x'),
  'proxy fields': withFields('Proxy-Authenticate: Basic', 'Proxy-Authentication-Info: a'),
  'forwarded fields': withFields('X-Forwarded-For: a', 'Via: 1.1 a', 'Content_Length: 7'),
  '500 fields': withFields(...Array.from({ length: 500 }, (_, at) => `x-${at}: a`)),
  'a field of 12 KB': withFields(`X-A: ${'a'.repeat(12_000)}`),
  'status 601': withStatus('HTTP/1.1 601 Custom'),
  'status 999': withStatus('HTTP/1.1 999 Denied'),
  'a status of four digits': withStatus('HTTP/1.1 2000 OK'),
  'no reason': withStatus('HTTP/1.1 200'),
  'an empty reason': withStatus('HTTP/1.1 200 '),
  'a control character in the reason': withStatus('HTTP/1.1 200 O\x01K'),
  'a CR after the reason': withStatus('HTTP/1.1 200 OK\r'),
  'spaces before the status': withStatus('HTTP/1.1  200 OK'),
  'HTTP/1.2': withStatus('HTTP/1.2 200 OK'),
  'HTTP/2.0': withStatus('HTTP/2.0 200 OK'),
  'HTTP/0.9': withStatus('HTTP/0.9 200 OK'),
  'no status line': 'ok\r\n\r\n',
  '204 with a body': withStatus('HTTP/1.1 204 No Content'),
  '304 with one length twice': response('HTTP/1.1 304 Not Modified', [length, length], ''),
  '200 interim responses': 'HTTP/1.1 102 Processing\r\n\r\n'.repeat(200) + withFields(),
  'an unexpected 100': `HTTP/1.1 100 Continue\r\n\r\n${withFields()}`,
  'a chunk size with spaces': withChunks('2  \r\nok\r\n0 \r\n\r\n'),
  'a padded chunk size': withChunks('0000000000000002\r\nok\r\n0\r\n\r\n'),
  'many chunk extensions': withChunks(
    `${`64;a=${'b'.repeat(64)}\r\n${'x'.repeat(100)}\r\n`.repeat(100)}0\r\n\r\n`,
  ),
  'chunks with bare line feeds': withChunks('2\nok\n0\n\n'),
  'no last chunk': withChunks('2\r\nok\r\n'),
  'a folded trailer': withChunks('2\r\nok\r\n0\r\nx-sum: 1\r\n 2\r\n\r\n', 'Trailer: X-Sum'),
  'a length as a trailer': withChunks(`2\r\nok\r\n0\r\n${length}\r\n\r\n`),
  'a trailer that never comes': withChunks(chunks, 'Trailer: X-Sum'),
  'Trailer beside a length': withFields('Trailer: X-Sum'),
}
