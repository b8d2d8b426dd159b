"""Headless Chromium, used as a person would use it: by the words on the page."""

import importlib.metadata
import os
import time
from collections.abc import Callable
from pathlib import Path

from clients.conftest import program_path
from selenium import webdriver
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.remote.webelement import WebElement

AXE = importlib.metadata.distribution("axe-playwright-python").locate_file("axe_playwright_python/axe.min.js")
SCREENSHOTS = os.environ.get("CONSOLE_SCREENSHOTS")
PAGE_BYTES_MAX = 100_000
FLAGS = [
    "--headless",
    # Containers don't offer what Chromium's own sandbox needs.
    "--no-sandbox",
    "--disable-dev-shm-usage",
    "--disable-gpu",
    "--disable-background-networking",
    "--disable-component-update",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
]


class Browser:
    def __init__(self) -> None:
        # Without a path, Selenium would download a driver.
        driver = program_path("chromedriver")
        program_path("chromium")
        options = webdriver.ChromeOptions()
        for flag in FLAGS:
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(options, webdriver.ChromeService(driver))
        # For axe, which takes seconds even on an idle machine.
        self.driver.set_script_timeout(100)
        self.open, self.run = self.driver.get, self.driver.execute_script

    def reset(self) -> None:
        self.open("about:blank")
        self.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})
        self.driver.get_log("browser")
        self.emulate("setScriptExecutionDisabled", value=False)
        self.emulate("setTimezoneOverride", timezoneId="Europe/Berlin")
        self.screen(1280, "light")

    def emulate(self, what: str, **arguments: object) -> None:
        self.driver.execute_cdp_cmd(f"Emulation.{what}", arguments)

    def screen(self, width: int, scheme: str, height: int = 800) -> None:
        self.emulate("setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)
        self.emulate("setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def texts(self, selector: str) -> list[str]:
        return self.run("return [...document.querySelectorAll(arguments[0])].map(e => e.innerText.trim())", selector)

    def text(self) -> str:
        return "".join(self.texts("body"))

    def until(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + 45
        while not condition():
            assert time.monotonic() < deadline, f"waited in vain on {self.driver.current_url}:\n{self.text()}"
            time.sleep(0.1)

    def sees(self, *phrases: str) -> None:
        """Waits for the phrases, without loading the page again."""
        self.until(lambda: all(phrase in text for text in [self.text()] for phrase in phrases))

    def find(self, selector: str, start: str = "") -> WebElement:
        script = "return [...document.querySelectorAll(arguments[0])].find(e => e.innerText.startsWith(arguments[1]))"
        self.until(lambda: self.run(script, selector, start))
        return self.run(script, selector, start)

    def leave_by(self, act: Callable[[], None]) -> None:
        before = self.run("return performance.timeOrigin")
        act()
        self.until(lambda: self.run("return document.readyState == 'complete' && performance.timeOrigin") > before)
        # A busy machine can cost a shard its leader for a moment. The console then neither previews nor changes.
        self.until(lambda: "so a preview could be wrong" not in self.text() or self.driver.refresh())

    def click(self, label: str) -> None:
        self.leave_by(self.find("a, button", label).click)

    def type(self, label: str, text: str) -> None:
        field = self.find("label", label).get_property("control")
        field.clear()
        field.send_keys(text)

    def submit(self, label: str, text: str) -> None:
        self.leave_by(lambda: self.type(label, text + Keys.ENTER))

    def log_in(self, user: str, password: str) -> None:
        self.type("User", user)
        self.submit("Password", password)

    def press(self, *keys: str) -> None:
        webdriver.ActionChains(self.driver).send_keys(*keys).perform()

    def tab_to(self, name: str) -> None:
        """Presses Tab until a screen reader would announce this name."""
        self.until(lambda: self.press(Keys.TAB) or self.driver.switch_to.active_element.accessible_name == name)

    def inspect(self, name: str) -> None:
        """Checks what every view must keep to, on a desk in light colours and on a phone in dark ones."""
        loaded = self.run("return performance.getEntries().filter(e => e.decodedBodySize >= 0).map(e => e.toJSON())")
        assert {entry["name"].split("/")[2] for entry in loaded} == {self.run("return location.host")}
        assert sum(entry["decodedBodySize"] for entry in loaded if entry["initiatorType"] != "fetch") < PAGE_BYTES_MAX
        log = self.driver.get_log("browser")
        assert not log, log
        self.run(AXE.read_text())
        for width, scheme in [(360, "dark"), (1280, "light")]:
            self.photograph(name, width, scheme)
            self.screen(width, scheme)
            uncoloured = "e => !getComputedStyle(e).getPropertyValue('--curve')"
            assert self.run(f"return [...document.querySelectorAll('.key')].filter({uncoloured}).length") == 0, name
            too_wide = "[...document.querySelectorAll('html, section')].filter(e => e.scrollWidth > e.clientWidth)"
            assert self.run(f"return {too_wide}.length") == 0, (name, width)
            findings = self.run("""
                const options = {resultTypes: ['violations'], preload: false, rules: {'target-size': {enabled: true}}};
                const {violations} = await axe.run(options);
                return violations.map(({id, nodes}) => `${id}: ${nodes[0].html}: ${nodes[0].failureSummary}`)""")
            assert not findings, f"{name} at {width}: {findings}"

    def photograph(self, name: str, width: int, scheme: str) -> None:
        if SCREENSHOTS:
            self.screen(width, scheme)
            self.screen(width, scheme, min(self.run("return document.body.scrollHeight"), 1800))
            Path(SCREENSHOTS).mkdir(parents=True, exist_ok=True)
            self.driver.save_screenshot(f"{SCREENSHOTS}/{name}-{width}-{scheme}.png")
