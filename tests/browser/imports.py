"""A user imports a file that isn't UTF-8."""

from playwright.sync_api import expect

from .stories import User

TEXT = "HOST=db\nDB_PASSWORD=café\n"


def rejects_legacy_encoding(user: User) -> None:
    user.open("import")
    contents, error = user.page.get_by_label("Contents of the file"), user.page.locator("#upload-error")

    def choose(encoding: str) -> None:
        chooser = user.page.get_by_label("File to import")
        chooser.set_input_files({"name": "app.env", "mimeType": "text/plain", "buffer": TEXT.encode(encoding)})

    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        choose(encoding)
        expect(contents).to_have_value(TEXT)
        expect(error).to_have_count(0)
        choose("cp1252")
        expect(error).to_have_text("app.env: line 2 is not UTF-8; save the file as UTF-8")
        expect(contents).to_have_value("")
