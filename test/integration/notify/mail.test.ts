// `meshctl notify` with a real mail server.
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { hostname } from 'node:os'
import { createInterface } from 'node:readline'
import { after, test } from 'node:test'
import { greetingName } from '#manager/notify/send-mail.ts'
import { selfSigned } from '#test/support/acme/key-pairs.ts'
import { startApi } from '#test/support/api-server.ts'
import { condaProgram } from '#test/support/conda-program.ts'
import { eventually } from '#test/support/eventually.ts'
import { freePort } from '#test/support/io/loop-recorder.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { outputOf } from '#test/support/meshctl.ts'

const program = await condaProgram('mailpit')
const api = await startApi({}, { nodes: ['n1'] })
after(() => api[Symbol.asyncDispose]())

function writeFile(name: string, text: string): string {
  const path = `${api.socketPath}.${name}`
  writeFileSync(path, text)
  return path
}

const pair = selfSigned(['localhost'])
const certificate = writeFile('crt', pair.cert)
const tls = ['--smtp-tls-cert', certificate, '--smtp-tls-key', writeFile('key', pair.key)]
const users = ['--smtp-auth-file', writeFile('users', 'me@example.com:MARKER/#?\n')]
const login = 'me@example.com:MARKER%2F%23%3F'
/** Linux connects to loopback for it, but meshd takes it for another machine. */
const remoteHost = '0.0.0.0'

async function startMailpit(...flags: string[]) {
  const port = await freePort()
  const web = `127.0.0.1:${await freePort()}`
  const listen = ['--smtp', `127.0.0.1:${port}`, '--listen', web]
  const offline = ['--smtp-disable-rdns', '--disable-version-check']
  const server = spawn(program, [...listen, ...offline, ...flags], { stdio: 'ignore' })
  const read = async (path: string): Promise<string> =>
    (await fetch(`http://${web}/api/v1/${path}`)).text()
  await eventually(() => read('messages'))
  return {
    port,
    count: async () => (JSON.parse(await read('messages')) as { total: number }).total,
    latest: () => read('message/latest/raw'),
    [Symbol.dispose]: () => void server.kill(),
  }
}

const notify = (...args: string[]) => meshctl(api.socketPath, ['notify', ...args])

/** Adds a receiver, sends a sample and removes it. Returns the output of the sample. */
async function sendSample(url: string, ...flags: string[]): Promise<string> {
  await outputOf(notify('add', ...flags, url))
  const { out, err } = await notify('test')
  assert.doesNotMatch(err + (await outputOf(notify('ls'))), /MARKER/)
  await outputOf(notify('rm', 'email'))
  return out + err
}

const sendVia = (host: string, port: number) =>
  sendSample(`smtp://${host}:${port}?to=a@example.com`)

const accepted = 'email accepted the sample\n'

test('a message arrives by STARTTLS with a login, and each refusal is named', async () => {
  const allowed = ['--smtp-allowed-recipients', String.raw`@example\.com$`]
  using server = await startMailpit(...tls, ...users, ...allowed, '--smtp-require-starttls')
  const send = (user: string, to: string) =>
    sendSample(`smtp://${user}@localhost:${server.port}?to=${to}`, '--ca-file', certificate)
  assert.equal(await send(login, 'ops+alerts@example.com'), accepted)
  const mail = await server.latest()
  for (const line of [
    /^From: meshd <me@example\.com>/m,
    /^To: ops\+alerts@example\.com/m,
    /^Subject: \[meshd\] Test message from meshd/m,
    /^Auto-Submitted: auto-generated/m,
    /^receiver email works; nothing needs to be done/m,
  ]) {
    assert.match(mail, line)
  }
  assert.match(await send('me:MARKER', 'ops@example.com'), /refused the login \(535 5.7.8\)/)
  assert.match(await send('', 'ops@example.com'), /requires a login/)
  assert.match(
    await send(login, 'ops@example.org'),
    /refused the recipient's address \(550 5.1.0\)/,
  )
  assert.equal(await server.count(), 1)
})

test('smtps begins with TLS, and verifies the certificate', async () => {
  using server = await startMailpit(...tls, ...users, '--smtp-require-tls')
  const url = `smtps://${login}@localhost:${server.port}?to=ops@example.com`
  assert.match(await sendSample(url), /SELF_SIGNED/)
  assert.equal(await sendSample(url, '--ca-file', certificate), accepted)
  assert.equal(await server.count(), 1)
})

test('a password goes to no other machine in clear or unverified, but a relay needs no certificate', async () => {
  using plain = await startMailpit(...users, '--smtp-auth-allow-insecure')
  using relay = await startMailpit(...tls, '--smtp-require-starttls')
  assert.match(await sendVia(`${login}@${remoteHost}`, plain.port), /refused STARTTLS/)
  assert.match(await sendVia(`${login}@${remoteHost}`, relay.port), /SELF_SIGNED/)
  assert.deepEqual([await plain.count(), await relay.count()], [0, 0])
  assert.equal(await sendVia(`${login}@127.0.0.1`, plain.port), accepted)
  assert.equal(await sendVia(remoteHost, relay.port), accepted)
  assert.match(await sendVia('127.0.0.1', 1), /ECONNREFUSED/)
})

/** A server that gives these replies by command, and 250 to other commands. */
async function startRelay(replies: Readonly<Record<string, string>>) {
  const commands: string[] = []
  const relay = createServer((socket) => {
    socket.write('220 relay\r\n')
    createInterface(socket)
      .on('error', () => {})
      .on('line', (line) => {
        if (commands.at(-1) === 'DATA' && line !== '.') return
        const [command = ''] = line.split(' ')
        commands.push(command)
        socket.write(`${replies[command] ?? '250 Ok'}\r\n`)
      })
  })
  const port = await freePort()
  relay.listen(port, '127.0.0.1')
  return Object.assign(relay, { port, commands })
}

test('a relay that fails at STARTTLS gets the message, unless there is a login', async () => {
  // The replies of Postfix 3.7 without its certificate and without SASL. Mailpit cannot give them.
  const replies: Record<string, string> = {
    EHLO: '250-relay\r\n250 STARTTLS',
    STARTTLS: '454 4.7.0 TLS not available due to local problem',
    AUTH: '503 5.5.1 Error: authentication not enabled',
    DATA: '354 End data with <CR><LF>.<CR><LF>',
  }
  await using relay = await startRelay(replies)
  const { port, commands } = relay
  assert.match(await sendVia(`${login}@${remoteHost}`, port), /refused STARTTLS/)
  assert.deepEqual(commands, ['EHLO', 'STARTTLS'])
  assert.match(await sendVia(`${login}@127.0.0.1`, port), /refused the login \(503 5.5.1\)/)
  assert.equal(await sendVia(remoteHost, port), accepted)
  assert.equal(commands.filter((command) => command === 'DATA').length, 1)
})

test('greets with a public name, its own address, or the parameter helo', async () => {
  for (const name of ['n1', 'pi.local', 'localhost.localdomain', '10.0.0.1']) {
    assert.equal(greetingName(name, '192.0.2.7'), '[192.0.2.7]')
  }
  assert.equal(greetingName('n1', '2001:db8::7'), '[IPv6:2001:db8::7]')
  assert.equal(greetingName('n1.example.com', '192.0.2.7'), 'n1.example.com')
  const port = await freePort()
  using server = await startMailpit('--smtp', `[::1]:${port}`)
  const greeting = async () => /^Received: from (\S+)/m.exec(await server.latest())?.[1]
  await sendVia('[::1]', port)
  assert.equal(await greeting(), greetingName(hostname(), '::1'))
  await sendSample(`smtp://[::1]:${port}?to=a@example.com&helo=out.example.com`)
  assert.equal(await greeting(), 'out.example.com')
})

test("names a refused greeting or relay, without the server's text", async () => {
  for (const [replies, reason] of [
    [{ EHLO: '421 4.7.0 MARKER' }, /refused the greeting \(421 4.7.0\); add &helo=/],
    [{ EHLO: '550 MARKER', HELO: '550 MARKER' }, /refused the greeting \(550\)/],
    [{ RCPT: '450 4.7.1 <MARKER>: Helo command rejected' }, /refused the greeting/],
    [{ RCPT: '454 4.7.1 <MARKER>: Relay access denied' }, /does not relay .*4.7.1\); add a login/],
  ] as const) {
    await using relay = await startRelay(replies)
    assert.match(await sendVia(remoteHost, relay.port), reason)
  }
})
