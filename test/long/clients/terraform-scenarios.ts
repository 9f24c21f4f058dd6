// conda-forge's Terraform with terraform-provider-docker.
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { condaProgram } from '#test/support/conda-program.ts'
import { runProgram } from '#test/support/daemon.ts'
import { waitForTasks, webCommand, type ClientScenarios } from './client-cluster.ts'

const configuration = `
variable "body" {}

resource "docker_network" "net" {
  name   = "tf-net"
  driver = "overlay"
}

resource "docker_secret" "secret" {
  name = "tf-secret"
  data = base64encode("secret")
}

resource "docker_config" "config" {
  name = "tf-config"
  data = base64encode("config")
}

resource "docker_service" "web" {
  name = "tf-web"
  task_spec {
    container_spec {
      image       = "busybox:latest"
      command     = ${JSON.stringify(webCommand)}
      env         = { BODY = var.body }
      stop_signal = "SIGKILL"
      secrets {
        secret_id   = docker_secret.secret.id
        secret_name = docker_secret.secret.name
        file_name   = "secret"
      }
      configs {
        config_id   = docker_config.config.id
        config_name = docker_config.config.name
        file_name   = "/etc/config"
      }
    }
    networks_advanced {
      id = docker_network.net.id
    }
    resources {
      limits {
        memory_bytes = 67108864
      }
    }
  }
  mode {
    replicated {
      replicas = 2
    }
  }
  update_config {
    parallelism = 2
    order       = "start-first"
  }
  endpoint_spec {
    ports {
      target_port    = 80
      published_port = 18520
    }
  }
  converge_config {
    delay = "1s"
  }
}

resource "docker_service" "bare" {
  name = "tf-bare"
  task_spec {
    container_spec {
      image = "busybox:latest"
      args  = ["sleep", "9999"]
      env   = { BODY = var.body }
    }
  }
}
`

export const terraformScenarios: ClientScenarios = {
  async 'Terraform applies, has an empty plan, updates and destroys'(cluster) {
    const { manager } = cluster
    const dir = join(cluster.dir, 'terraform')
    mkdirSync(dir)
    writeFileSync(join(dir, 'main.tf'), configuration)
    const program = await condaProgram('terraform')
    const plugins = join(await condaProgram('terraform-provider-docker'), '../../plugins')
    const terraform = async (body: string, ...args: string[]): Promise<void> => {
      const DOCKER_HOST = `unix://${manager.daemon.socketPath}`
      const env = { DOCKER_HOST, TF_VAR_body: body, CHECKPOINT_DISABLE: '1' }
      const argv = [`-chdir=${dir}`, ...args, '-no-color', '-input=false']
      const { code, stdout, stderr } = await runProgram(program, argv, { env, timeoutMs: 400_000 })
      assert.equal(code, 0, `terraform ${args.join(' ')}: ${stdout}${stderr}`)
    }

    await terraform('', 'init', `-plugin-dir=${plugins}`)
    const ids = new Set<string>()
    for (const body of ['one', 'two']) {
      await terraform(body, 'apply', '-auto-approve')
      for (const { ServiceID, Spec } of await waitForTasks(cluster, 'tf-web', 2)) {
        assert.deepEqual(Spec.ContainerSpec.Env, [`BODY=${body}`])
        ids.add(ServiceID)
      }
      // The exit code is 2 if the plan has a change.
      await terraform(body, 'plan', '-detailed-exitcode')
    }
    assert.equal(ids.size, 1, 'the update did not replace the service')
    await terraform('two', 'destroy', '-auto-approve')
    for (const path of ['/services', '/networks', '/secrets', '/configs']) {
      assert.doesNotMatch(await manager.api.call('GET', path), /"tf-/)
    }
  },
}
