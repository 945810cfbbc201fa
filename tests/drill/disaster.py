"""Measures the recovery point of the leader's uploads, at the default interval and across a leader change."""

from deployment import Deployment, deploy, documented
from launcher import until
from s3 import LOCATION

COMPLETE_MULTIPART_UPLOAD = r"POST .*uploadId="


def upload_from_new_leader(site: Deployment) -> None:
    before = site.s3.backups()
    site.cluster.leader().kill()
    until(lambda: site.status()["latest"] in site.s3.backups() - before, "the new leader verifies a backup")
    site.cluster.start()


def lose_every_node(site: Deployment) -> None:
    site.wait_until_ok()
    site.add_data()
    with site.writing():
        upload_from_new_leader(site)

        # The worst time to fail is just before an upload's last request. Two leaders in a row do so.
        site.s3.relay.pause_at(COMPLETE_MULTIPART_UPLOAD).wait()
        before = site.s3.backups()
        next_upload = site.s3.relay.pause_at(COMPLETE_MULTIPART_UPLOAD)
        site.cluster.leader().kill()
        next_upload.wait()
        destroyed_at = site.destroy()
    site.restore(destroyed_at)
    until(lambda: site.status()["state"] == "needs_consent", "the restored cluster asks for consent")
    assert site.s3.backups() == before, "an interrupted upload or the restored cluster changed the bucket"


def consent(site: Deployment) -> None:
    before = site.s3.backups()
    until(lambda: site.nodes_with("needs_consent") == len(site.cluster.nodes), "every node's gauge is 1")
    assert not site.nodes_with("failing"), "one cause would raise two alerts"
    assert "--allow-other-clusters" in site.print_status()
    assert "--allow-other-clusters" in site.run("! llm-config backup upload 2>&1")
    assert site.s3.backups() == before, "the cluster uploaded without consent"

    site.run(documented("--allow-other-clusters"))
    site.wait_until_ok()
    with site.writing():
        upload_from_new_leader(site)
    assert site.s3.backups() > before, "the old cluster's backups were deleted"
    print("consent: uploads resumed, and continued under the next leader")


if __name__ == "__main__":
    with deploy(f"--off-site-location={LOCATION}") as deployment:
        lose_every_node(deployment)
        consent(deployment)
