// Real servers for backup targets: rclone as an S3 server, and OpenSSH as an SFTP server.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, mkdtemp, readFile, rm } from 'node:fs/promises'
import { createServer as createHttpServer, request } from 'node:http'
import { createServer, type AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { condaProgram } from '../conda-program.ts'
import { runProgram } from '../daemon.ts'
import { waitFor } from '../eventually.ts'

/** A running server. Disposal stops it and removes its files. */
export interface TargetServer extends AsyncDisposable {
  /** For `meshctl backup target add`. */
  readonly address: string
  /** The content of the target's secret. */
  readonly secret: string
  /** The folder that holds the repositories. */
  readonly dir: string
}

/** Where a server listens. */
export interface TargetServerOptions {
  readonly host?: string
  /** A command that the server is run under, such as `nsenter --net=…`. */
  readonly prefix?: readonly string[]
  /** The S3 server uses TLS, and `secret` ends with the certificate of its CA. */
  readonly hasTls?: boolean
}

/** Starts an S3 server with one bucket. It checks the signature of each request. */
export async function startS3Server(options: TargetServerOptions = {}): Promise<TargetServer> {
  const { host = '127.0.0.1', prefix = [] } = options
  const root = await mkdtemp(join(tmpdir(), 'meshd-s3-'))
  const dir = join(root, 'backups')
  await mkdir(dir)
  const flags = [
    '--addr',
    `${host}:0`,
    '--auth-key',
    'test-id,test-secret',
    '--config',
    '/dev/null',
    // Tests replace files behind the server.
    '--dir-cache-time=1ms',
  ]
  const ca = options.hasTls ? await createCertificate(root, host) : ''
  if (options.hasTls) {
    flags.push('--cert', join(root, 'server.pem'), '--key', join(root, 'server.key'))
  }
  const command = [...prefix, await condaProgram('rclone'), 'serve', 's3', root, ...flags]
  const { match: url, stop } = await serve(command, /https?:\/\/[\d.]+:\d+/, root)
  const secret = `AWS_ACCESS_KEY_ID=test-id\nAWS_SECRET_ACCESS_KEY=test-secret\n${ca}`
  return { address: `s3:${url}/backups`, secret, dir, [Symbol.asyncDispose]: stop }
}

/**
 * Starts an S3 server that answers as Cloudflare R2 does: an upload gets a version id, and a request
 * for a version gets 501. It answers 403 to the methods in `denied`, as for a key with few permissions.
 */
export async function startR2Server(): Promise<TargetServer & { readonly denied: Set<string> }> {
  const s3 = await startS3Server()
  const { port } = new URL(s3.address.slice('s3:'.length))
  const denied = new Set<string>()
  const front = createHttpServer((req, res) => {
    const { method = '', url: path = '', headers } = req
    const refuse = (status: number, code: string): void =>
      void res
        .writeHead(status)
        .end(`<Error><Code>${code}</Code><Message>${code}</Message></Error>`)
    if (path.includes('versionId=')) return refuse(501, 'NotImplemented')
    if (denied.has(method)) return refuse(403, 'AccessDenied')

    const version = method === 'PUT' || method === 'POST' ? { 'x-amz-version-id': '7e5f' } : {}
    const upstream = request({ host: '127.0.0.1', port, method, path, headers }, (answer) =>
      answer.pipe(res.writeHead(answer.statusCode ?? 502, { ...answer.headers, ...version })),
    )
    req.pipe(upstream.on('error', () => res.destroy()))
  })
  await once(front.listen(0, '127.0.0.1'), 'listening')

  const address = `s3:http://127.0.0.1:${(front.address() as AddressInfo).port}/backups`
  const stop = async (): Promise<void> => {
    front.close().closeAllConnections()
    await s3[Symbol.asyncDispose]()
  }
  return { ...s3, address, denied, [Symbol.asyncDispose]: stop }
}

/** Writes `server.pem` and `server.key` for an IP address, and returns the certificate of their new CA. */
async function createCertificate(dir: string, address: string): Promise<string> {
  const signed = [
    '-CA',
    join(dir, 'ca.pem'),
    '-CAkey',
    join(dir, 'ca.key'),
    '-addext',
    `subjectAltName=IP:${address}`,
  ]
  for (const [name, flags] of Object.entries({ ca: [], server: signed })) {
    const files = ['-keyout', join(dir, `${name}.key`), '-out', join(dir, `${name}.pem`)]
    const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes']
    const made = await runProgram('openssl', [
      'req',
      '-x509',
      '-subj',
      `/CN=${name}`,
      ...key,
      ...files,
      ...flags,
    ])
    assert.equal(made.code, 0, made.stderr)
  }
  return readFile(join(dir, 'ca.pem'), 'utf8')
}

/** Starts an SSH server on the loopback address that accepts one new key for root. */
export async function startSftpServer(): Promise<TargetServer> {
  const root = await mkdtemp(join(tmpdir(), 'meshd-sftp-'))
  const dir = join(root, 'backups')
  const hostKey = join(root, 'host')
  const userKey = join(root, 'user')
  for (const key of [hostKey, userKey]) {
    const made = await runProgram('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', key])
    assert.equal(made.code, 0, made.stderr)
  }
  await mkdir('/run/sshd', { recursive: true })
  const probe = createServer().listen(0, '127.0.0.1')
  await once(probe, 'listening')
  const { port } = probe.address() as AddressInfo
  await probe[Symbol.asyncDispose]()
  const settings = [`ListenAddress=127.0.0.1:${port}`, `AuthorizedKeysFile=${userKey}.pub`]
  settings.push('StrictModes=no', 'PidFile=none', 'UsePAM=yes', 'Subsystem=sftp internal-sftp')
  const command = ['/usr/sbin/sshd', '-De', '-f', '/dev/null', '-h', hostKey]
  const { stop } = await serve([...command, ...settings.map((it) => `-o${it}`)], /listening/, root)
  const secret = await readFile(userKey, 'utf8')
  return {
    address: `sftp://root@127.0.0.1:${port}/${dir}`,
    secret,
    dir,
    [Symbol.asyncDispose]: stop,
  }
}

async function serve(command: readonly string[], ready: RegExp, root: string) {
  const child = spawn('setpriv', ['--pdeathsig', 'KILL', ...command], {
    stdio: ['ignore', 'ignore', 'pipe'],
  })
  const exited = once(child, 'exit')
  let log = ''
  child.stderr.on('data', (chunk: Buffer) => (log = (log + chunk.toString()).slice(0, 4096)))
  await waitFor('the server listens', () => ready.test(log) || child.exitCode !== null)
  assert.match(log, ready)
  const stop = async (): Promise<void> => {
    child.kill('SIGKILL')
    await exited
    await rm(root, { recursive: true, force: true })
  }
  return { match: ready.exec(log)?.[0] ?? '', stop }
}
