import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseS3Credentials, parseTargetAddress, repositoryUrl } from '#model/backup/address.ts'

test("an address in restic's syntax gives the URL of each repository", () => {
  for (const [text, url] of Object.entries({
    's3:s3.example.com/bucket': 's3:https://s3.example.com/bucket/r',
    's3:http://10.0.0.1:9000/bucket/a/': 's3:http://10.0.0.1:9000/bucket/a/r',
    'sftp:u@host:/srv/b/': 'sftp://u@host:22//srv/b/r',
    'sftp:host:b': 'sftp://host:22/b/r',
    'sftp://u@[::1]:23//srv': 'sftp://u@[::1]:23//srv/r',
  })) {
    const address = parseTargetAddress(text)
    assert.ok(!('problem' in address) && address.kind !== 'node', text)
    assert.equal(repositoryUrl(address, 'r'), url)
  }
  assert.deepEqual(parseTargetAddress('node:n1'), { kind: 'node', node: 'n1' })
})

test('an address with a password, an option or a quote is rejected without being quoted', () => {
  for (const text of [
    's3:https://id:hunter2@host/bucket',
    's3:host',
    'sftp://u:hunter2@host/b',
    'sftp:-oProxyCommand=hunter2:b',
    "sftp:u@host:a'b",
    'sftp://host:70000/b',
    'node:',
    '/srv/hunter2',
  ]) {
    const address = parseTargetAddress(text)
    assert.ok('problem' in address, text)
    assert.doesNotMatch(address.problem, /hunter2/)
  }
})

test('S3 credentials are read from the usual formats, and no other variable is', () => {
  const variables = { AWS_ACCESS_KEY_ID: 'id', AWS_SECRET_ACCESS_KEY: 'a/b=' }
  for (const text of [
    'AWS_ACCESS_KEY_ID=id\r\nAWS_SECRET_ACCESS_KEY=a/b=\r\nRESTIC_PASSWORD_COMMAND=reboot\n',
    'export AWS_ACCESS_KEY_ID="id"\nexport AWS_SECRET_ACCESS_KEY=\'a/b=\'',
    '[default]\naws_access_key_id = id\naws_secret_access_key = a/b=\n',
    '{"AccessKeyId": "id", "SecretAccessKey": "a/b="}',
    'id:a/b=\n',
  ]) {
    assert.deepEqual(parseS3Credentials(text), { variables }, text)
  }
  assert.ok('problem' in parseS3Credentials('AWS_ACCESS_KEY_ID=id'))
})
