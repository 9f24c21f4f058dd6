// `meshctl notify` against the API, with real HTTP receivers.
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { test } from 'node:test'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { formatOf } from '#api/notify/receiver-url.ts'
import { sampleEvent } from '#manager/alerts/message.ts'
import { sendMessage } from '#manager/notify/send.ts'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import { project } from '#model/kinds.ts'
import { receiversOf } from '#model/notify/receiver.ts'
import { selfSigned } from '#test/support/acme/key-pairs.ts'
import { startApi } from '#test/support/api-server.ts'
import { waitFor } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { outputOf } from '#test/support/meshctl.ts'
import { assertSigned, startWebhook } from '#test/support/notify/webhook.ts'

async function startNotifyApi() {
  const api = await startApi({}, { nodes: ['n1'] })
  const notify = (...args: string[]) => meshctl(api.socketPath, ['notify', ...args])
  return Object.assign(api, { notify })
}

test('a sample reaches each receiver in its format', async () => {
  await using api = await startNotifyApi()
  using webhook = await startWebhook()
  assert.equal((await api.notify('test')).code, 3)
  const added = await outputOf(
    meshctl(api.socketPath, ['notify', 'add', '-'], { secret: webhook.url }),
  )
  await outputOf(api.notify('add', '--type', 'slack', webhook.url))
  await outputOf(api.notify('add', '--type', 'ntfy', webhook.url.replace('//', '//me:p%40ss@')))
  assert.equal(webhook.requests.length, 0)
  for (const name of ['json', 'slack', 'ntfy']) await outputOf(api.notify('test', name))

  const [json, slack, ntfy] = webhook.requests
  assert.ok(json && slack && ntfy)
  assertSigned(json, added)
  assert.equal(json.url, '/MARKER?token=MARKER')
  assert.partialDeepStrictEqual(JSON.parse(json.body), {
    cluster: api.mesh.clusterId,
    sender: 'n1',
    events: [{ id: json.headers['webhook-id'], kind: 'test' }],
  })
  assert.match(slack.body, /^\{"text":"Test message from meshd \[\w+\]\\n.*on n1"\}$/)
  assert.partialDeepStrictEqual(ntfy.headers, {
    title: 'Test message from meshd',
    authorization: `Basic ${btoa('me:p@ss')}`,
  })
  assert.equal(await outputOf(api.notify('ls', '--format', '{{.Status}}')), 'ok\nok\nok\n')

  api.mesh.leaderId = null
  api.mesh.fault = new MeshError({ code: 'raft/no-leader' })
  await outputOf(api.notify('test'))
  assert.equal(webhook.requests.length, 6)
})

test('Discord, Gotify and Teams get their own bodies', async () => {
  await using api = await startNotifyApi()
  using webhook = await startWebhook()
  for (const format of ['discord', 'gotify', 'teams']) {
    await outputOf(api.notify('add', '--type', format, webhook.url))
    await outputOf(api.notify('test', format))
  }
  const [discord, gotify, teams] = webhook.requests.map(({ body }) => JSON.parse(body) as unknown)
  const title = 'Test message from meshd'
  const text = 'receiver teams works; nothing needs to be done'
  assert.equal(webhook.requests[0]?.url, '/MARKER?token=MARKER&wait=true')
  assert.match(JSON.stringify(discord), /^\{"content":"Test .*"allowed_mentions":\{"parse":\[\]\}/)
  assert.partialDeepStrictEqual(gotify, { title, priority: 2 })
  assert.match(JSON.stringify(gotify), /"message":"Test message.*receiver gotify works/)
  const content = { type: 'AdaptiveCard', body: [{ inlines: [{ type: 'TextRun', text }] }] }
  const card = { contentType: 'application/vnd.microsoft.card.adaptive', content }
  assert.partialDeepStrictEqual(teams, { type: 'message', attachments: [card] })
})

test('the URL of a known service selects its format', () => {
  const formats = {
    'https://discord.com/api/webhooks/1/a': 'discord',
    'https://ptb.discordapp.com/api/webhooks/1/a?thread_id=2': 'discord',
    'https://discord.com/api/webhooks/1/a/slack?thread_id=2': 'slack',
    'https://chat.example.com/hooks/abcdefghijklmnopqrstuvwxyz': 'slack',
    'https://push.example.com:8443/gotify/message?token=a': 'gotify',
    'https://prod-1.westeurope.logic.azure.com:443/workflows/a/triggers/manual': 'teams',
    'https://a.b.environment.api.powerplatform.com/powerautomate/automations/a': 'teams',
    'https://team.webhook.office.com/webhookb2/a': 'teams',
    'https://prod-1.usgovvirginia.logic.azure.us/workflows/a': 'teams',
    'https://chat.googleapis.com/v1/spaces/a/messages?key=b&token=c': 'slack',
    [`https://chat.example.com/hooks/${'0a'.repeat(12)}/${'aB3'.repeat(16)}`]: 'slack',
    'http://ntfy:8080/topic': 'ntfy',
    'smtps://ntfy.example.com?to=a@example.com': 'email',
    'https://example.com/discord.com/a': 'json',
    'https://example.com/hooks/meshd': 'json',
  }
  for (const [url, format] of Object.entries(formats)) {
    assert.equal(formatOf(new URL(url), undefined), format, url)
  }
})

test('a wrong URL of a mail server is refused with the reason, and is not quoted', async () => {
  await using api = await startNotifyApi()
  const reasons = {
    'smtp://me:MARKER@host': /parameter to is not an address/,
    'smtp://me:MARKER@host?to=a@b.test,c@d.test': /more than one recipient/,
    'smtp://me:MARKER@host?to=a@b.test&from=a%0D%0Ab@c.test': /parameter from is not/,
    'smtp://me:12/MARKER@host?to=a@b.test': /%2F/,
    'smtp://me:a#MARKER@host?to=a@b.test': /%23/,
    'smtp://MARKER@host?to=a@b.test': /both a user and a password/,
    'smtp://host?to=a@b.test&helo=a%20MARKER': /helo is not a host name/,
    'smtp://host?to=a@b.test&secure=MARKER': /no other parameters/,
  }
  for (const [url, reason] of Object.entries(reasons)) {
    const { err } = await api.notify('add', url)
    assert.match(err, reason)
    assert.doesNotMatch(err, /MARKER/)
  }
  assert.match((await api.notify('add', '--type=email', 'https://a.test')).err, /does not fit/)
})

test('the format and the name follow from the URL, and only its domain is shown', async () => {
  await using api = await startNotifyApi()
  for (const url of [
    'https://hooks.slack.com/services/MARKER',
    'https://discord.com/api/webhooks/1/MARKER/slack',
    'https://ntfy.sh/MARKER',
    'https://me:MARKER@marker.example.com:8443/?MARKER',
  ]) {
    await outputOf(api.notify('add', url))
  }
  const listed = await outputOf(api.notify('ls', '--format', '{{.Name}} {{.Format}} {{.Address}}'))
  assert.deepEqual(listed.trim().split('\n').sort(), [
    'json json https://*.example.com:8443',
    'ntfy ntfy https://ntfy.sh',
    'slack slack https://*.slack.com',
    'slack-2 slack https://discord.com',
  ])
  assert.match((await api.notify('add', 'http://example.com')).err, /not encrypted/)
  assert.equal(await outputOf(api.notify('rm', 'ntfy')), 'ntfy\n')
  assert.equal((await api.notify('rm', 'ntfy')).code, 3)
})

test('a failing receiver shows in ls and doctor, and nothing repeats its URL', async () => {
  await using api = await startNotifyApi()
  using webhook = await startWebhook()
  const seen: string[] = []
  const run = async (code: number, ...args: string[]): Promise<string> => {
    const result = await api.notify(...args)
    assert.equal(result.code, code, `${args[0]}: ${result.err}`)
    seen.push(result.out, result.err)
    return result.out + result.err
  }
  const findings = async (): Promise<string[]> => {
    const { Findings } = (await api.call('GET', '/mesh/doctor')).json as DoctorReport
    return Findings.flatMap(({ Check, Problem }) => (Check === 'notifications' ? Problem : []))
  }
  await run(0, 'add', '--name', 'hook', webhook.url)
  await run(4, 'add', webhook.url)
  await run(4, 'add', '--name', 'HOOK', `${webhook.url}2`)
  for (const url of ['ftp://a/MARKER', 'MARKER', 'http://a:MARKER%@b/']) await run(1, 'add', url)
  await run(1, 'add', '--name', webhook.url, `${webhook.url}2`)
  await run(2, 'rm', webhook.url)
  await run(2, 'test', webhook.url)
  webhook.status = 302
  assert.match(await run(1, 'test'), /why: the response was 302 Found/)
  assert.equal(webhook.requests.length, 1)
  assert.match(await run(0, 'ls'), /failing .*302 Found/)
  seen.push(...(await findings()))
  assert.match(seen.at(-1) ?? '', /receiver hook .* fail since .*302 Found/)

  for (const path of ['/mesh/audit', '/mesh/debug/state', '/events?since=1&until=0s', '/metrics']) {
    seen.push((await api.call('GET', path)).text)
  }
  seen.push(JSON.stringify(project(api.mesh.view().catalog, api.mesh.self)))
  assert.match(seen.join('\n'), /create receiver hook/)
  assert.doesNotMatch(seen.slice(1).join('\n'), /MARKER|whsec_/)
  assert.doesNotMatch(seen[0] ?? '', /MARKER/)

  webhook.status = 204
  await run(0, 'test')
  assert.deepEqual(await findings(), [])
})

test('a certificate is verified, against the given CA if there is one', async () => {
  await using api = await startNotifyApi()
  const pair = selfSigned(['localhost'])
  using webhook = await startWebhook(pair)
  const file = `${api.socketPath}.pem`
  writeFileSync(file, pair.cert)
  await outputOf(api.notify('add', '--name', 'public', webhook.url))
  await outputOf(api.notify('add', '--name', 'private', '--ca-file', file, `${webhook.url}2`))
  const { out, err } = await api.notify('test')
  assert.equal(out, 'private accepted the sample\n')
  assert.match(err, /receiver public did not accept[^]*SELF_SIGNED.*the same URL with --ca-file/)
})

test('adding the same URL with another CA changes only the CA', async () => {
  await using api = await startNotifyApi()
  const pair = selfSigned(['localhost'])
  using webhook = await startWebhook(pair)
  const addWith = (pem: string, name = 'hook') => {
    writeFileSync(`${api.socketPath}.pem`, pem)
    return api.notify('add', '--name', name, '--ca-file', `${api.socketPath}.pem`, webhook.url)
  }
  const added = await outputOf(addWith(selfSigned(['localhost']).cert))
  assert.equal((await api.notify('test')).code, 1)
  assert.equal((await addWith(pair.cert, 'other')).code, 4)
  assert.match(await outputOf(addWith(pair.cert)), /^Changed the CA of receiver hook/)
  assert.equal(await outputOf(api.notify('test')), 'hook accepted the sample\n')
  assertSigned(webhook.requests[0] ?? assert.fail(), added)
})

test('a port that does not suit the scheme of a mail server gets a warning', async () => {
  await using api = await startNotifyApi()
  assert.match((await api.notify('add', 'smtp://host:465?to=a@b.test')).err, /needs smtps:/)
  assert.match((await api.notify('add', 'smtps://host:587?to=a@b.test')).err, /needs smtp:/)
})

test('a request ends at its timeout, and a closed port is an error', async () => {
  await using api = await startNotifyApi()
  using webhook = await startWebhook()
  webhook.status = null
  await outputOf(api.notify('add', webhook.url))
  const [receiver] = receiversOf(api.mesh.view().catalog)
  assert.ok(receiver)
  const clock = new FakeClock()
  const message = { cluster: 'c', sender: 'n1', events: [sampleEvent('id', 'json', 0)] }
  const sent = sendMessage(receiver, message, { clock })
  await waitFor('the request has arrived', () => webhook.requests.length > 0)
  clock.advance(15_000)
  assert.equal(await sent, 'no response in 15 s')
  const closed = { ...receiver, Url: 'http://127.0.0.1:1/MARKER' }
  assert.match((await sendMessage(closed, message, { clock })) ?? '', /with ECONNREFUSED$/)
})
